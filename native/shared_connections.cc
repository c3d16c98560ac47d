// See shared_connections.h.
#include "shared_connections.h"

#include <atomic>
#include <mutex>
#include <vector>

#include "boot_time.h"

namespace engine {

namespace {

// So often at most: a migration changes the schema again and again, and one for which memory lacks would be read without end.
constexpr double kReadingEveryMs = 500;

}  // namespace

// Of the loop and of a worker's job, which may come when the connection is gone, or never.
struct SharedConnections::Reading {
  std::mutex mutex;  // the worker holds it while it has the connection
  std::atomic<bool> is_over{false};
};

bool SharedConnections::IsReady(const Statement& own) {
  Side& side = SideOf(own);
  if (side.reading != nullptr) {
    if (!side.reading->is_over) return false;
    EndReading(&side);
  }
  if (side.connection == nullptr || !side.connection->lacked_schema()) return true;
  if (BootTimeMs() >= side.paused_until_ms) BeginReading(&side);
  return false;
}

void SharedConnections::BeginReading(Side* side) {
  side->paused_until_ms = BootTimeMs() + kReadingEveryMs;
  side->connection->LetGo();
  side->connection->set_busy(true);
  side->reading = std::make_shared<Reading>();
  const auto read = [reading = side->reading, connection = side->connection.get()] {
    const std::lock_guard guard(reading->mutex);
    if (!reading->is_over) connection->ReadSchema();
    reading->is_over = true;
  };
  if (!workers_->Submit(read)) EndReading(side);
}

void SharedConnections::EndReading(Side* side) {
  const std::shared_ptr<Reading> reading = std::move(side->reading);
  side->connection->Interrupt();
  const std::lock_guard guard(reading->mutex);
  reading->is_over = true;
  side->connection->set_busy(false);
}

std::shared_ptr<Statement> SharedConnections::Share(const Statement& own) {
  if (own.depends_on_connection() || own.MemoryBytes() > kStatementBytesMax) return nullptr;
  const std::string sql = own.sql();
  const auto known = statements_.find(sql);
  if (known != statements_.end()) return known->second;
  if (statements_.size() >= kStatementsMax) std::erase_if(statements_, [](const auto& one) { return one.second.use_count() == 1; });
  if (statements_.size() >= kStatementsMax) return nullptr;
  std::shared_ptr<Connection>& connection = SideOf(own).connection;
  if (connection == nullptr) {
    connection = open_();
    if (connection == nullptr) return nullptr;
    connection->RefuseQuotedTexts();  // where one is meant, only who allows it may run the statement
    connection->HideStatements();     // they are those of all clients; who asks gets its own
  }
  size_t tail = 0;
  if (!connection->Compile(sql.c_str(), sql.size(), true, true)) return nullptr;
  std::shared_ptr<Statement> shared = connection->TakeCompiled(&tail);
  if (shared != nullptr) statements_.emplace(sql, shared);
  return shared;
}

void SharedConnections::DropIfLarge(Statement* shared) {
  if (shared->MemoryBytes() <= kStatementBytesMax) return;
  statements_.erase(shared->sql());
  shared->Finalize();
}

void SharedConnections::LetGo() {
  if (reader_.connection != nullptr && reader_.reading == nullptr) reader_.connection->LetGo();
}

std::shared_ptr<void> SharedConnections::Close() {
  statements_.clear();
  std::vector<std::shared_ptr<void>> unused;
  for (Side* side : {&reader_, &writer_}) {
    if (side->connection == nullptr) continue;
    if (side->reading != nullptr) EndReading(side);
    if (std::shared_ptr<void> schema = side->connection->Close()) unused.push_back(std::move(schema));
    *side = {};
  }
  return unused.empty() ? nullptr : std::make_shared<decltype(unused)>(std::move(unused));
}

}  // namespace engine
