// Connections of a database that its clients share. Each client has one of its own, and with it a page cache that every
// commit of anybody else empties: of a hundred clients that ask in turn each would read its pages anew. What does not
// depend on its connection runs on one of these instead, whose pages stay.
//
// Knows what a statement may depend on. Does not know requests, nor who asks.
#pragma once

#include <cstddef>
#include <functional>
#include <memory>
#include <string>
#include <unordered_map>

#include "connection.h"
#include "worker_pool.h"

namespace engine {

// Loop thread.
class SharedConnections {
 public:
  // Each text once. At it those go that no client has any more; where there is none, others run on their clients' own connections.
  static constexpr size_t kStatementsMax = 256;
  // So do larger ones: what is shared is compiled once more, on the loop, and stays when its client has gone.
  static constexpr int kStatementBytesMax = 64 * 1024;

  using Open = std::function<std::shared_ptr<Connection>()>;  // nullptr: failed
  // `workers` read large schemas.
  SharedConnections(Open open, std::shared_ptr<WorkerPool> workers) : open_(std::move(open)), workers_(std::move(workers)) {}
  ~SharedConnections() { Close(); }

  // The connection for this statement of a client is not away to read a large schema. Nobody waits for that: meanwhile clients
  // use their own.
  bool IsReady(const Statement& own);
  // If IsReady: the same statement on a shared connection, which is finalized by Close. nullptr: it needs its own, there is no
  // place, or IsReady says no now.
  std::shared_ptr<Statement> Share(const Statement& own);
  // Of a shared one that SQLite has compiled again: finalizes it if it has become too large. The caller keeps it.
  void DropIfLarge(Statement* shared);
  // Before a checkpoint, which readers hold up.
  void LetGo();
  // With the last client's connection. The next Share opens them again. Gives what Connection::Close does.
  std::shared_ptr<void> Close();

 private:
  struct Reading;
  struct Side {
    std::shared_ptr<Connection> connection;
    std::shared_ptr<Reading> reading;  // while the connection is busy
    double paused_until_ms = 0;        // as BootTimeMs: no reading begins before
  };

  Side& SideOf(const Statement& own) { return own.is_read_only() ? reader_ : writer_; }
  void BeginReading(Side* side);
  static void EndReading(Side* side);  // waits for the worker, if that has begun

  const Open open_;
  const std::shared_ptr<WorkerPool> workers_;
  // Apart from each other, because they look at different views, and a change of view empties the cache, too.
  Side reader_, writer_;
  std::unordered_map<std::string, std::shared_ptr<Statement>> statements_;
};

}  // namespace engine
