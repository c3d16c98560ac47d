// See direct_requests.h.
#include "direct_requests.h"

#include <algorithm>
#include <cstring>
#include <utility>

namespace engine {

namespace {

// After a statement that went over its budget all others are JavaScript's for a while: it knows about workers, and sees to
// it that many heavy ones which arrive together hold the loop for one budget and not for one each.
constexpr double kPauseMs = 10;
// Of `Remembered::next_rest`. At the most a statement that is always large is made twice once in so many requests.
constexpr int kRestRequestsMin = 16, kRestRequestsMax = 1024;
// So many in a row that have changed nothing, and so were made twice, and a write rests as well.
constexpr int kVainWritesMax = 4;
constexpr int kUnsharedRequests = 256;

}  // namespace

bool DirectRequests::Remember(uint8_t type, const uint8_t* beginning, size_t bytes,
                              std::shared_ptr<Statement> statement) {
  if (bytes > kBeginningBytesMax) return false;
  if (!statement->is_read_only() && !statement->changes_rows()) return false;
  Remembered next{type, std::string(reinterpret_cast<const char*>(beginning), bytes), std::move(statement), nullptr};
  next.begins = connection_->in_transaction();
  Remembered* place = Find(type, beginning, bytes);
  if (place != nullptr && place->beginning.size() == bytes) {
    if (place->statement != next.statement) *place = std::move(next);
    return true;
  }
  // Or statements that were made for one use would push out those that stay.
  std::erase_if(remembered_, [](const Remembered& one) { return one.statement->is_finalized(); });
  if (remembered_.size() >= kRememberedMax) remembered_.pop_back();
  remembered_.insert(remembered_.begin(), std::move(next));
  return true;
}

void DirectRequests::Drop(const Statement* statement) {
  std::erase_if(remembered_, [&](const Remembered& one) { return one.statement.get() == statement; });
}

// Not before a statement is asked for again: texts that come once would take all places.
bool DirectRequests::IsShared(Remembered* place) {
  if (shared_ == nullptr || connection_->has_own_state() || !shared_->IsReady(*place->statement)) return false;
  if (place->shared == nullptr && --place->unshared < 0) {
    place->shared = shared_->Share(*place->statement);
    if (!shared_->IsReady(*place->statement)) return false;
    place->unshared = kUnsharedRequests;
  }
  return place->shared != nullptr && !place->shared->is_finalized();
}

DirectRequests::Remembered* DirectRequests::Find(uint8_t type, const uint8_t* body, size_t bytes) {
  for (size_t i = 0; i < remembered_.size(); i++) {
    const Remembered& one = remembered_[i];
    if (one.type != type || one.beginning.size() > bytes) continue;
    if (std::memcmp(one.beginning.data(), body, one.beginning.size()) != 0) continue;
    if (i > 0) std::rotate(remembered_.begin(), remembered_.begin() + i, remembered_.begin() + i + 1);
    return remembered_.data();
  }
  return nullptr;
}

// A request (client-protocol §3): 0 words of the body, uint32 · 4 type · 5 schema · 6 unused · 8 body.
Answerer::Reply DirectRequests::Answer(const uint8_t* chunk, size_t size, Asker* asker) {
  if (size <= tuple::kHeaderBytes) return {};
  uint32_t words;
  std::memcpy(&words, chunk, 4);
  const size_t bytes = size - tuple::kHeaderBytes;
  if (uint64_t{words} * 8 != bytes) return {};
  return Answer({chunk[4], chunk[5], {chunk + tuple::kHeaderBytes, bytes}}, asker);
}

Answerer::Reply DirectRequests::Answer(const Request& request, Asker* asker) {
  const auto [body, bytes] = request.body;
  if (scope_ == Scope::kNothing || permit_->is_writing || request.schema > 1 || bytes > kBodyBytesMax) return {};
  const bool is_in_view = scope_ == Scope::kView || transaction_.is_open();
  if (connection_->is_closed() || connection_->is_busy() || connection_->in_transaction() != is_in_view) return {};
  Remembered* place = Find(request.type, body, bytes);
  if (place == nullptr || place->statement->is_finalized()) return {};
  if (place->statement->is_boundary()) return bytes == place->beginning.size() ? BeginOrEnd(*place) : Reply{};
  if (place->rest > 0) {
    place->rest--;
    return {};
  }
  if (is_in_view && place->statement->MayWrite()) return {};
  if (place->statement->HasLongStep()) return {};  // now that the database is large
  // A temporary table may have taken the place of the one that a write was for. Nothing of that is captured.
  if (place->statement->is_read_only() ? permit_->until_ms == Permit::kNever : connection_->has_own_state()) return {};
  if (permit_->paused_until_ms != Permit::kNever) {
    if (permit_->now_ms() < permit_->paused_until_ms) return {};
    permit_->paused_until_ms = Permit::kNever;
  }

  place->next_rest = std::max(place->next_rest - 1, kRestRequestsMin);
  const bool is_shared = !is_in_view && IsShared(place);
  const std::shared_ptr<Statement> statement = is_shared ? place->shared : place->statement;
  if (is_shared && statement->is_read_only() && !statement->connection()->HoldCommitted()) return {};
  uint32_t values = 0;
  if (statement->Bind(body, bytes, place->beginning.size(), request.schema, 0, &values) != SQLITE_OK) return {};
  if (values > static_cast<uint32_t>(statement->parameter_count())) return {};
  if (transaction_.is_open() && !transaction_.BeforeRead(statement.get())) return {};
  if (statement->is_read_only()) return Read(statement.get());
  return Write(statement, asker);
}

Answerer::Reply DirectRequests::Write(const std::shared_ptr<Statement>& statement, Asker* asker) {
  permit_->is_writing = true;
  const bool has_written = writes_->Write(connection_.get(), statement, asker);
  permit_->is_writing = false;
  if (!writes_->outcome()) return {};
  int& vain_writes = remembered_.front().vain_writes;
  vain_writes = has_written ? 0 : std::min(vain_writes + 1, kVainWritesMax);
  if (!has_written) return Leave(*statement, *writes_->outcome());
  if (statement->connection() != connection_.get()) connection_->LearnSchemaOf(*statement);
  permit_->answered++;
  return {When::kLater};
}

Answerer::Reply DirectRequests::Read(Statement* statement) {
  Connection* connection = statement->connection();
  connection->set_has_our_client(connection_->has_our_client());
  connection->set_past(connection_->past());
  connection->set_without_javascript(true);
  statement->ExpectQuick();
  const bool was_in_transaction = connection->in_transaction();
  const Outcome outcome = statement->Rows(kAnswerBytesMax);  // a result of more than one message is JavaScript's
  if (outcome == Outcome::kPart) statement->Reset();
  connection->set_without_javascript(false);
  tuple::Buffer& rows = connection->rows();
  if (outcome != Outcome::kDone || rows.size() > kAnswerBytesMax) {
    rows.Shrink(kAnswerBytesMax);  // one row may have any size, and nobody takes it from a shared connection
    if (connection->in_transaction() == was_in_transaction) statement->TakeBackRun();  // else it does not run again
    return Leave(*statement, outcome);
  }
  if (connection != connection_.get()) connection_->LearnSchemaOf(*statement);
  // Last of all, when the statement has looked: until now nobody else has acknowledged anything.
  if (!(permit_->now_ms() < permit_->until_ms)) {
    statement->TakeBackRun();
    return {};
  }
  permit_->answered++;
  return {When::kNow, {rows.data(), rows.size()}};
}

// The answer shows no state: it needs a leader, and no lease.
Answerer::Reply DirectRequests::BeginOrEnd(const Remembered& boundary) {
  if (scope_ != Scope::kOutside || permit_->until_ms == Permit::kNever) return {};
  Statement* const statement = boundary.statement.get();
  if (!(boundary.begins ? transaction_.Begin(statement) : transaction_.End(statement))) return {};
  connection_->WriteResult(result_ + tuple::kHeaderBytes);
  permit_->answered++;
  return {When::kNow, {result_, sizeof result_}};
}

Answerer::Reply DirectRequests::Leave(const Statement& statement, Outcome outcome) {
  if (statement.connection()->lacked_schema()) return {};
  if (outcome == Outcome::kOverBudget) permit_->paused_until_ms = permit_->now_ms() + kPauseMs;
  // It may not be what it was, and would be made twice each time. Or these values were unusual, or the process had no processor.
  Remembered& place = remembered_.front();
  if (outcome == Outcome::kPart || outcome == Outcome::kOverBudget || place.vain_writes == kVainWritesMax)
    place.rest = std::exchange(place.next_rest, std::min(2 * place.next_rest, kRestRequestsMax));
  return {};
}

}  // namespace engine
