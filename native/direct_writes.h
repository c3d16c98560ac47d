// Writes of one statement that need nothing of JavaScript but its word: may a writer begin now, and which entry of the log
// is it? Keeps their answers until that entry is committed.
//
// One per database. Does not know requests, nor what makes an entry committed. Loop thread.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "answerer.h"
#include "boot_time.h"
#include "connection.h"

namespace engine {

class DirectWrites {
 public:
  explicit DirectWrites(LeaseClock now_ms = BootTimeMs) : now_ms_(std::move(now_ms)) {}

  // JavaScript's part. Calls Run at most once, if a writer may begin, and gives the index of the entry that what was
  // captured is in; 0: it has not begun, or nothing was captured.
  using Turn = std::function<uint64_t()>;
  void set_turn(Turn turn) { turn_ = std::move(turn); }

  // `statement` is bound; it runs for `client`, on its connection or a shared one. One with columns is answered with its rows.
  // False: it has left no trace.
  bool Write(Connection* client, const std::shared_ptr<Statement>& statement, Answerer::Asker* asker);
  // What the last write without a trace ended with. Nothing: it did not get the turn.
  std::optional<Outcome> outcome() const { return outcome_; }

  // Within Turn. As Database::AnnounceCaptured.
  int64_t Run();

  struct Slow {
    std::string sql;
    double duration_ms;
  };
  // What is up to `index` in the log is committed: its answers leave. Says which have waited for so long, or longer.
  std::vector<Slow> Release(uint64_t index, double slow_ms);
  // Leadership is lost: this is the answer to all, when they are released.
  void Fail(Answerer::Message message);
  void Forget(const Answerer::Asker* asker);

 private:
  struct Held {
    uint64_t index;
    Answerer::Asker* asker;  // nullptr: forgotten
    double since_ms;
    std::shared_ptr<Statement> statement;
    std::vector<uint8_t> answer;
  };
  const tuple::Buffer& AnswerOf(const Statement& statement);  // which has just run

  const LeaseClock now_ms_;
  Turn turn_;
  Connection* client_ = nullptr;    // of the write that runs
  Statement* statement_ = nullptr;
  std::vector<uint8_t> answer_;
  tuple::Buffer message_;
  std::optional<Outcome> outcome_;
  std::deque<Held> held_;           // by ascending index
};

}  // namespace engine
