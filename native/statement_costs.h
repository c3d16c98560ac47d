// Which statements take an engine's time. Knows shapes and what their runs have cost. Does not know connections, nor who asks.
// Loop thread.
//
// There may be any number of shapes, and only kShapesMax are kept. A new one takes the place of the lightest, and its weight with
// it, so that a flood of rare ones cannot keep out one that is cheap and frequent: whatever has more than 1/kShapesMax of all
// weight is here (Metwally, Agrawal, El Abbadi 2005: "Space-Saving"). Weight is time, halved with every kHalfLife: what was heavy
// last month is not what somebody looks for now.
#pragma once

#include <chrono>
#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace engine {

class StatementCosts {
 public:
  using Clock = std::chrono::steady_clock;
  static constexpr size_t kShapesMax = 256;
  static constexpr size_t kSqlBytesMax = 2048;  // of a longer text the rest is not looked at
  // Also in characters of three bytes more than lib/redact.ts shows, which so knows that it has to mark the text as cut.
  static constexpr size_t kKeptBytesMax = 3 * kSqlBytesMax;
  static constexpr std::chrono::minutes kHalfLife{1};

  // A run, or one batch of its rows.
  struct Part {
    Clock::time_point ended;
    Clock::duration time{};
    Clock::duration time_of_run{};  // with the parts before it
    uint64_t scanned_rows = 0;
    bool ends_run = false;
    bool has_failed = false;
    bool is_quick = false;  // see Statement::Rows
  };

  // Counted since the shape was taken in.
  struct Cost {
    uint64_t shape = 0;
    std::string database;
    std::string sql;  // the first of its shape, with its values
    uint64_t runs = 0;
    uint64_t failures = 0;
    uint64_t scanned_rows = 0;
    Clock::duration total{};
    Clock::duration longest{};
    Clock::duration weight{};
    bool was_quick = false;  // its last part
  };

  // The same for texts of one database that differ only in values, how many there are in a list, blanks and comments.
  static uint64_t ShapeOf(std::string_view database, const char* sql);

  void Add(uint64_t shape, std::string_view database, const char* sql, const Part& part);
  // Of the part that was added last: its time stays.
  void TakeBackRun(uint64_t shape, const Part& part);
  bool WasQuick(uint64_t shape) const;  // not if it is unknown
  // The heaviest first; valid until the next Add.
  std::vector<const Cost*> Heaviest(size_t count) const;

 private:
  Cost& TakeIn(uint64_t shape, std::string_view database, const char* sql);
  void Age(Clock::time_point now);

  std::vector<Cost> costs_;
  std::unordered_map<uint64_t, size_t> places_;  // in costs_, by shape
  Clock::time_point aged_at_;
};

}  // namespace engine
