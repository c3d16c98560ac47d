// What a socket asks before it wakes JavaScript. The socket knows no requests, who answers knows no sockets.
#pragma once

#include <cstddef>
#include <cstdint>

class Answerer {
 public:
  struct Message {
    const uint8_t* data = nullptr;
    size_t size = 0;
  };

  struct Request {
    uint8_t type;
    uint8_t schema;
    Message body;
  };

  // Who has asked, and has been told to wait.
  class Asker {
   public:
    virtual void Deliver(Message answer) = 0;  // the bytes are the caller's again when it returns

   protected:
    ~Asker() = default;
  };

  static constexpr size_t kAnswerBytesMax = 64 * 1024;

  // A longer body is not answered: its values may be for a worker to bind.
  static constexpr size_t kBodyBytesMax = 64 * 1024;
  // A header and a word.
  static constexpr int kRequestBytesMin = 16;

  enum class When {
    kNever,  // nothing has happened, and JavaScript gets the bytes
    kNow,    // `message`, which is valid until the next call
    kLater,  // `asker` gets it, unless it is forgotten before; until then it asks nothing
  };
  struct Reply {
    When when = When::kNever;
    Message message = {};
  };

  virtual ~Answerer() = default;
  // Loop thread. `chunk` is what has just arrived; nothing is kept of it.
  virtual Reply Answer(const uint8_t* chunk, size_t size, Asker* asker) = 0;
  // The same for one that has been cut out of its stream.
  virtual Reply Answer(const Request& request, Asker* asker) = 0;
  // Nobody waits there any more.
  virtual void Forget(const Asker* asker) = 0;
};
