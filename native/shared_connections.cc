// See shared_connections.h.
#include "shared_connections.h"

namespace engine {

std::shared_ptr<Statement> SharedConnections::Share(const Statement& own) {
  if (own.depends_on_connection() || own.MemoryBytes() > kStatementBytesMax) return nullptr;
  const std::string sql = own.sql();
  const auto known = statements_.find(sql);
  if (known != statements_.end()) return known->second;
  if (statements_.size() >= kStatementsMax) return nullptr;
  std::shared_ptr<Connection>& connection = own.is_read_only() ? reader_ : writer_;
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

void SharedConnections::Close() {
  statements_.clear();
  for (std::shared_ptr<Connection>* connection : {&reader_, &writer_}) {
    if (*connection != nullptr) (*connection)->Close();
    *connection = nullptr;
  }
}

}  // namespace engine
