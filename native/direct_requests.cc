// See direct_requests.h.
#include "direct_requests.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "crc32.h"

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
// Then all are forgotten: one new text in sixteen would be taken for one that comes again.
constexpr unsigned kSeenTextsMax = 1024;

// EXEC_SQL and QUERY_SQL (client-protocol §5): 0 database, uint64 · 8 text, with a NUL, in whole words · parameters.
constexpr uint8_t kExecSqlType = 8, kQuerySqlType = 9;
constexpr size_t kTextOffset = 8;

}  // namespace

bool DirectRequests::Remember(uint8_t type, const uint8_t* beginning, size_t bytes,
                              std::shared_ptr<Statement> statement) {
  if (bytes > kBeginningBytesMax || statement->DrawsLots()) return false;
  if (!statement->is_read_only() && !statement->changes_rows()) return false;
  const uint64_t shape = statement->Shape();
  Remembered next{type, std::string(reinterpret_cast<const char*>(beginning), bytes), std::move(statement), shape, nullptr};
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

Statement* DirectRequests::FindLike(uint8_t type, uint64_t shape) const {
  int count = 0;
  for (const Remembered& one : remembered_) {
    if (one.shape == shape && one.type == type && !one.statement->is_finalized() && ++count == kLikeTextsMin) return one.statement.get();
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
  if (place == nullptr) return is_in_view ? Reply{} : AnswerNewText(request, asker);
  if (place->statement->is_finalized()) return {};
  if (place->statement->is_boundary()) return bytes == place->beginning.size() ? BeginOrEnd(*place) : Reply{};
  if (!IsWorthTrying(place->statement.get(), &place->backoff) || (is_in_view && place->statement->MayWrite())) return {};
  const bool is_shared = !is_in_view && IsShared(place);
  const std::shared_ptr<Statement> statement = is_shared ? place->shared : place->statement;
  if (is_shared && statement->is_read_only() && !statement->connection()->HoldCommitted()) return {};
  const int version = statement->program_version();
  const Reply reply = Run(statement, request, place->beginning.size(), asker, &place->backoff);
  if (is_shared && !statement->is_finalized() && statement->program_version() != version) shared_->DropIfLarge(statement.get());
  return reply;
}

bool DirectRequests::IsWorthTrying(Statement* statement, Backoff* backoff) {
  if (backoff->rest > 0) {
    backoff->rest--;
    return false;
  }
  if (statement->HasLongStep()) return false;  // now that the database is large
  if (statement->DrawsLots()) return false;    // now that it has a trigger
  // A temporary table may have taken the place of the one that a write was for. Nothing of that is captured.
  if (statement->is_read_only() ? permit_->until_ms == Permit::kNever : connection_->has_own_state()) return false;
  if (permit_->paused_until_ms != Permit::kNever) {
    if (permit_->now_ms() < permit_->paused_until_ms) return false;
    permit_->paused_until_ms = Permit::kNever;
  }
  backoff->next_rest = std::max(backoff->next_rest - 1, kRestRequestsMin);
  return true;
}

// On the client's own connection. A shape is only a hint: it leaves much of a text out, and two may collide.
Answerer::Reply DirectRequests::AnswerNewText(const Request& request, Asker* asker) {
  const auto [body, bytes] = request.body;
  if ((request.type != kExecSqlType && request.type != kQuerySqlType) || remembered_.size() < kLikeTextsMin) return {};
  const uint64_t database = 0;
  if (bytes <= kTextOffset || std::memcmp(body, &database, sizeof database) != 0) return {};
  const char* const text = reinterpret_cast<const char*>(body + kTextOffset);
  const size_t room = std::min(bytes, kBeginningBytesMax) - kTextOffset;
  const std::string_view sql(text, strnlen(text, room));
  if (sql.size() == room) return {};
  const uint64_t shape = connection_->ShapeOf(text);
  Statement* const like = FindLike(request.type, shape);
  // One that does come again is for JavaScript, which keeps it compiled.
  if (like == nullptr || like->is_boundary() || See(sql)) return {};
  if (backoffs_.size() >= kRememberedMax) backoffs_.clear();
  Backoff* const backoff = &backoffs_[shape];
  if (!IsWorthTrying(like, backoff)) return {};

  if (!connection_->Compile(text, sql.size(), true, true)) return Leave(*like, Outcome::kOverBudget, backoff);
  size_t tail = 0;
  const std::shared_ptr<Statement> statement = connection_->TakeCompiled(&tail);
  if (statement == nullptr) return {};
  const bool is_whole = sql.find_first_not_of(" \t\r\n;", tail) == sql.npos;
  const bool is_like = like->is_read_only() ? statement->is_read_only() : statement->changes_rows();
  const bool wants_rows = request.type == kQuerySqlType;
  if (!is_whole || !is_like || wants_rows != (statement->column_count() > 0) || !statement->is_cacheable() ||
      statement->HasLongStep() || statement->DrawsLots()) {
    backoff->Begin();
    return {};
  }
  return Run(statement, request, kTextOffset + (sql.size() + 8) / 8 * 8, asker, backoff);
}

bool DirectRequests::See(std::string_view sql) {
  const size_t bit = Crc32(0, reinterpret_cast<const uint8_t*>(sql.data()), sql.size()) % seen_.size();
  if (seen_[bit]) return true;
  if (++seen_texts_ % kSeenTextsMax == 0) seen_.reset();
  seen_.set(bit);
  return false;
}

Answerer::Reply DirectRequests::Run(const std::shared_ptr<Statement>& statement, const Request& request, size_t parameters_offset,
                                    Asker* asker, Backoff* backoff) {
  uint32_t values = 0;
  if (statement->Bind(request.body.data, request.body.size, parameters_offset, request.schema, 0, &values) != SQLITE_OK) return {};
  if (values > static_cast<uint32_t>(statement->parameter_count())) return {};
  if (transaction_.is_open() && !transaction_.BeforeRead(statement.get())) return {};
  if (statement->is_read_only()) return Read(statement.get(), backoff);
  return Write(statement, asker, backoff);
}

Answerer::Reply DirectRequests::Write(const std::shared_ptr<Statement>& statement, Asker* asker, Backoff* backoff) {
  permit_->is_writing = true;
  const bool has_written = writes_->Write(connection_.get(), statement, asker);
  permit_->is_writing = false;
  if (!writes_->outcome()) return {};
  backoff->vain_writes = has_written ? 0 : std::min(backoff->vain_writes + 1, kVainWritesMax);
  if (!has_written) return Leave(*statement, *writes_->outcome(), backoff);
  if (statement->connection() != connection_.get()) connection_->LearnSchemaOf(*statement);
  permit_->answered++;
  return {When::kLater};
}

Answerer::Reply DirectRequests::Read(Statement* statement, Backoff* backoff) {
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
    return Leave(*statement, outcome == Outcome::kDone ? Outcome::kPart : outcome, backoff);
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

Answerer::Reply DirectRequests::Leave(const Statement& statement, Outcome outcome, Backoff* backoff) {
  if (statement.connection()->lacked_schema()) return {};
  if (outcome == Outcome::kOverBudget) permit_->paused_until_ms = permit_->now_ms() + kPauseMs;
  // It may not be what it was, and would be made twice each time. Or these values were unusual, or the process had no processor.
  if (outcome == Outcome::kPart || outcome == Outcome::kOverBudget || backoff->vain_writes == kVainWritesMax) backoff->Begin();
  return {};
}

void DirectRequests::Backoff::Begin() { rest = std::exchange(next_rest, std::min(2 * next_rest, kRestRequestsMax)); }

}  // namespace engine
