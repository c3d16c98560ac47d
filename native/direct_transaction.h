// A deferred transaction that only reads, from BEGIN to its end without JavaScript (decision 45). It sees the committed view.
// JavaScript says with which queries one may begin, and adopts it as soon as it has anything to do with the connection.
//
//   none ── BEGIN ─► open ── first read ─► has its view ── COMMIT, ROLLBACK ─► none
//                     └────────── Adopt ───────┴─► none here: it goes on as one that JavaScript has begun
//
// One per connection. Does not know requests, nor until when answers may leave. Loop thread.
#pragma once

#include <cstdint>
#include <optional>
#include <unordered_set>
#include <utility>

#include "boot_time.h"
#include "connection.h"

namespace engine {

class DirectTransaction {
 public:
  // At so many all are forgotten, and allowed anew as they come.
  static constexpr size_t kFirstReadsMax = 256;

  // The last two say something only while the connection has a view.
  struct Course {
    double begun_ms;
    double first_read_ms = 0;
    uint64_t first_shape = 0;
  };

  explicit DirectTransaction(LeaseClock now_ms) : now_ms_(std::move(now_ms)) {}

  void Allow(uint64_t first_shape) {
    if (first_reads_.size() >= kFirstReadsMax) first_reads_.clear();
    first_reads_.insert(first_shape);
  }
  // None begins, or gets its view, until the next Allow.
  void Forbid() { first_reads_.clear(); }
  // Also one that an error has ended: its client does not know yet.
  std::optional<Course> Adopt() { return std::exchange(open_, std::nullopt); }

  bool is_open() const { return open_.has_value(); }

  // Here and below, false: the request is JavaScript's.
  bool Begin(Statement* begin) {
    if (is_open() || first_reads_.empty() || !Run(begin)) return false;
    open_ = Course{now_ms_()};
    return true;
  }

  bool BeforeRead(Statement* read) {
    Connection* const connection = read->connection();
    if (connection->is_reading()) return true;
    if (!first_reads_.contains(read->Shape())) return false;
    open_->first_read_ms = now_ms_();
    open_->first_shape = read->Shape();
    return !connection->database()->NeedsSnapshot() || connection->OpenCommitted() == SQLITE_OK;
  }

  bool End(Statement* end) {
    if (!is_open() || !Run(end)) return false;
    open_.reset();
    return true;
  }

 private:
  static bool Run(Statement* boundary) {
    if (boundary->Execute() == Outcome::kDone) return true;
    boundary->TakeBackRun();
    return false;
  }

  const LeaseClock now_ms_;
  std::unordered_set<uint64_t> first_reads_;  // by their shapes
  std::optional<Course> open_;
};

}  // namespace engine
