// See direct_writes.h.
#include "direct_writes.h"

#include <cassert>

namespace engine {

bool DirectWrites::Write(Connection* client, const std::shared_ptr<Statement>& statement, Answerer::Asker* asker) {
  outcome_.reset();
  if (!turn_) return false;
  client_ = client;
  statement_ = statement.get();
  const double since_ms = now_ms_();
  const uint64_t index = turn_();
  statement_ = nullptr;
  if (index == 0) return false;
  assert(held_.empty() || held_.back().index <= index);
  held_.push_back({index, asker, since_ms, statement, std::move(answer_)});
  return true;
}

int64_t DirectWrites::Run() {
  assert(statement_ != nullptr);
  Connection* const connection = statement_->connection();
  const Past before = client_->past();
  connection->set_past(before);
  connection->set_without_javascript(true);
  connection->set_has_our_client(client_->has_our_client());
  outcome_ = statement_->column_count() > 0 ? statement_->AllRowsOrNone(Answerer::kAnswerBytesMax) : statement_->Execute();
  connection->set_without_javascript(false);
  const int64_t captured = client_->database()->AnnounceCaptured();
  // Without a trace it is JavaScript's, and runs again.
  client_->set_past(captured == 0 ? before : connection->past());
  if (captured == 0) {
    statement_->TakeBackRun();
  } else {
    const tuple::Buffer& answer = AnswerOf(*statement_);
    answer_.assign(answer.data(), answer.data() + answer.size());
  }
  return captured;
}

std::vector<DirectWrites::Slow> DirectWrites::Release(uint64_t index, double slow_ms) {
  std::vector<Slow> slow;
  const double now_ms = now_ms_();
  while (!held_.empty() && held_.front().index <= index) {
    const Held held = std::move(held_.front());
    held_.pop_front();
    const double duration_ms = now_ms - held.since_ms;
    if (duration_ms >= slow_ms && !held.statement->is_finalized()) slow.push_back({held.statement->sql(), duration_ms});
    if (held.asker != nullptr) held.asker->Deliver({held.answer.data(), held.answer.size()});
  }
  return slow;
}

const tuple::Buffer& DirectWrites::AnswerOf(const Statement& statement) {
  if (outcome_ == Outcome::kDone && statement.column_count() > 0) return statement.connection()->rows();
  tuple::BeginMessage(&message_);
  if (outcome_ == Outcome::kDone) {
    uint8_t result[Connection::kResultBytes];
    client_->WriteResult(result);
    message_.Append(result, sizeof result);
    tuple::EndMessage(&message_, tuple::kResultType);
  } else {
    // It has kept what it had changed before (OR FAIL).
    const Error& error = statement.connection()->error();
    message_.AppendWord(static_cast<uint64_t>(error.code));
    message_.AppendText(error.message.data(), error.message.size());
    tuple::EndMessage(&message_, tuple::kFailureType);
  }
  assert(!message_.failed() && "out of memory");  // or its client would wait for ever
  return message_;
}

void DirectWrites::Fail(Answerer::Message message) {
  for (Held& held : held_) held.answer.assign(message.data, message.data + message.size);
}

void DirectWrites::Forget(const Answerer::Asker* asker) {
  for (Held& held : held_) {
    if (held.asker != asker) continue;
    held.asker = nullptr;
    held.answer = std::vector<uint8_t>();
  }
}

}  // namespace engine
