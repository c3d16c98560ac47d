// See statement_costs.h.
#include "statement_costs.h"

#include <algorithm>
#include <cstring>

#include "sqlite/additions.h"

namespace engine {

namespace {

std::string_view BeginningOf(const char* sql) { return {sql, strnlen(sql, StatementCosts::kSqlBytesMax)}; }

// FNV-1a, with an end after the bytes. Two shapes that collide are counted as one.
uint64_t Mix(uint64_t hash, std::string_view bytes) {
  constexpr uint64_t kPrime = 0x100000001b3;
  for (const char byte : bytes) hash = (hash ^ static_cast<uint8_t>(byte)) * kPrime;
  return hash * kPrime;
}

}  // namespace

uint64_t StatementCosts::ShapeOf(std::string_view database, const char* sql) {
  char text[kSqlBytesMax + 1];  // SQLite would go to the end of a value, which may have a gigabyte
  text[BeginningOf(sql).copy(text, kSqlBytesMax)] = 0;
  uint64_t shape = Mix(0xcbf29ce484222325, database);
  for (const char* at = text; *at != 0;) {
    int is_of_shape = 0;
    const size_t bytes = static_cast<size_t>(dqlite_next_token(at, &is_of_shape));
    if (is_of_shape != 0) shape = Mix(shape, {at, bytes});
    at += bytes;
  }
  return shape;
}

void StatementCosts::Add(uint64_t shape, std::string_view database, const char* sql, const Part& part) {
  Age(part.ended);
  const auto place = places_.find(shape);
  Cost& cost = place == places_.end() ? TakeIn(shape, database, sql) : costs_[place->second];
  cost.runs += part.ends_run;
  cost.failures += part.has_failed;
  cost.scanned_rows += part.scanned_rows;
  cost.total += part.time;
  cost.weight += part.time;
  cost.longest = std::max(cost.longest, part.time_of_run);
  cost.was_quick = part.is_quick;
}

bool StatementCosts::WasQuick(uint64_t shape) const {
  const auto place = places_.find(shape);
  return place != places_.end() && costs_[place->second].was_quick;
}

void StatementCosts::TakeBackRun(uint64_t shape, const Part& part) {
  Cost& cost = costs_[places_.at(shape)];
  cost.runs -= part.ends_run;
  cost.failures -= part.has_failed;
}

StatementCosts::Cost& StatementCosts::TakeIn(uint64_t shape, std::string_view database, const char* sql) {
  Cost fresh{.shape = shape, .database = std::string(database), .sql = std::string(sql, strnlen(sql, kKeptBytesMax))};
  if (costs_.size() < kShapesMax) {
    costs_.push_back(std::move(fresh));
    places_[shape] = costs_.size() - 1;
    return costs_.back();
  }
  const auto lightest = std::ranges::min_element(costs_, {}, &Cost::weight);
  places_[shape] = static_cast<size_t>(lightest - costs_.begin());
  places_.erase(lightest->shape);
  fresh.weight = lightest->weight;
  return *lightest = std::move(fresh);
}

void StatementCosts::Age(Clock::time_point now) {
  if (now - aged_at_ < kHalfLife) return;
  const int64_t halvings = std::min<int64_t>((now - aged_at_) / kHalfLife, 62);
  for (Cost& cost : costs_) cost.weight /= int64_t{1} << halvings;
  aged_at_ = now;
}

std::vector<const StatementCosts::Cost*> StatementCosts::Heaviest(size_t count) const {
  std::vector<const Cost*> all;
  for (const Cost& cost : costs_) all.push_back(&cost);
  // Without what a newcomer has only inherited.
  std::ranges::sort(all, std::greater(), [](const Cost* cost) { return std::min(cost->weight, cost->total); });
  all.resize(std::min(count, all.size()));
  return all;
}

}  // namespace engine
