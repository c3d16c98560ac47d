// Requests without a way through JavaScript. A connection's reads that JavaScript has answered once, at once and in one
// message, and its writes of one statement, are remembered by how their requests began; the next such request is answered
// here. Whatever is not as it was then (a larger result, an error, no lease) is left to JavaScript, which begins anew: what
// nobody has seen, and has changed nothing, leaves no trace. But for an error that ends a transaction: JavaScript looks for that.
// Some programs write their values into the text, which then never comes again: when many of one shape have been remembered, further
// ones are compiled here, for one use.
//
// Knows the header of a request and that its parameters follow what names the statement. Does not know sockets, nor what
// makes a read linearizable and a write durable: JavaScript says until when answers may leave, and who may write.
#pragma once

#include <bitset>
#include <cstddef>
#include <cstdint>
#include <limits>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "answerer.h"
#include "boot_time.h"
#include "connection.h"
#include "direct_transaction.h"
#include "direct_writes.h"
#include "shared_connections.h"

namespace engine {

// One per engine. Loop thread.
struct Permit {
  static constexpr double kNever = -std::numeric_limits<double>::infinity();

  LeaseClock now_ms = BootTimeMs;
  double until_ms = kNever;  // answers that show state leave before
  double paused_until_ms = kNever;
  // A write asks JavaScript for its turn with its values bound, perhaps to a shared statement. A request may come meanwhile.
  bool is_writing = false;
  uint64_t answered = 0;
};

// Loop thread.
class DirectRequests final : public Answerer {
 public:
  // More are not remembered: the oldest is forgotten.
  static constexpr size_t kRememberedMax = 256;
  // A longer beginning (a long SQL text) is not worth comparing.
  static constexpr size_t kBeginningBytesMax = 4096;

  // So many remembered texts of one shape, and its values are taken to stand in the text.
  static constexpr int kLikeTextsMin = 8;

  // `shared`: nullptr if clients share no connections.
  DirectRequests(std::shared_ptr<Connection> connection, std::shared_ptr<SharedConnections> shared,
                 std::shared_ptr<DirectWrites> writes, std::shared_ptr<Permit> permit)
      : connection_(std::move(connection)),
        shared_(std::move(shared)),
        writes_(std::move(writes)),
        permit_(std::move(permit)) {}

  // `beginning`: the body of a request up to its parameters. The same bytes in a request of this type mean `statement`,
  // until that is finalized or the bytes are remembered for another. It has just run. False: it is none for us.
  bool Remember(uint8_t type, const uint8_t* beginning, size_t bytes, std::shared_ptr<Statement> statement);

  // Also one that lives on.
  void Drop(const Statement* statement);
  // What is answered. JavaScript says it, as a transaction may have been ended without its client's knowledge.
  enum class Scope {
    kOutside,  // of a transaction, for all it knows: reads, writes, and a DirectTransaction
    kView,     // reads, as long as the transaction lasts, which sees nothing but what is committed
    kNothing,
  };
  void set_scope(Scope scope) { scope_ = scope; }
  DirectTransaction& transaction() { return transaction_; }

  Reply Answer(const uint8_t* chunk, size_t size, Asker* asker) override;
  Reply Answer(const Request& request, Asker* asker) override;
  void Forget(const Asker* asker) override { writes_->Forget(asker); }

 private:
  // Of what has been tried in vain.
  struct Backoff {
    void Begin();

    int rest = 0;         // so many of its requests are left to JavaScript: see Leave
    int next_rest = 0;    // doubles with each rest, and shrinks by one with each attempt
    int vain_writes = 0;  // in a row
  };

  struct Remembered {
    uint8_t type;
    std::string beginning;
    std::shared_ptr<Statement> statement;
    uint64_t shape;                     // of `statement`
    std::shared_ptr<Statement> shared;  // the same on a shared connection; nullptr: there is none
    bool begins = false;                // a transaction, if it is a boundary of one
    int unshared = 0;                   // requests until one is asked for: a place may have become free
    Backoff backoff = {};
  };

  // Nothing, or the place of what `body` begins with; the one used last is the first that is looked at.
  Remembered* Find(uint8_t type, const uint8_t* body, size_t bytes);
  // Nothing, or one of many with this shape.
  Statement* FindLike(uint8_t type, uint64_t shape) const;
  bool IsWorthTrying(Statement* statement, Backoff* backoff);
  bool IsShared(Remembered* place);  // now
  Reply AnswerNewText(const Request& request, Asker* asker);
  bool See(std::string_view sql);  // true: probably not for the first time
  Reply Run(const std::shared_ptr<Statement>& statement, const Request& request, size_t parameters_offset, Asker* asker,
            Backoff* backoff);
  Reply Read(Statement* statement, Backoff* backoff);
  Reply Write(const std::shared_ptr<Statement>& statement, Asker* asker, Backoff* backoff);
  Reply BeginOrEnd(const Remembered& boundary);
  // It was not answered: is it worth trying again?
  Reply Leave(const Statement& statement, Outcome outcome, Backoff* backoff);

  const std::shared_ptr<Connection> connection_;
  const std::shared_ptr<SharedConnections> shared_;
  const std::shared_ptr<DirectWrites> writes_;
  const std::shared_ptr<Permit> permit_;
  std::vector<Remembered> remembered_;
  std::unordered_map<uint64_t, Backoff> backoffs_;  // of new texts, by shape; at kRememberedMax all are forgotten
  std::bitset<16384> seen_;  // by the checksums of new texts
  unsigned seen_texts_ = 0;
  Scope scope_ = Scope::kOutside;
  DirectTransaction transaction_{permit_->now_ms};
  uint8_t result_[tuple::kHeaderBytes + Connection::kResultBytes] = {Connection::kResultBytes / 8, 0, 0, 0, tuple::kResultType};
};

}  // namespace engine
