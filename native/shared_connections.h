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

namespace engine {

// Loop thread.
class SharedConnections {
 public:
  // Each text once; those beyond it run on their clients' own connections.
  static constexpr size_t kStatementsMax = 256;
  // So do larger ones: what is shared is compiled once more, on the loop, and stays when its client has gone.
  static constexpr int kStatementBytesMax = 64 * 1024;

  using Open = std::function<std::shared_ptr<Connection>()>;  // nullptr: failed
  explicit SharedConnections(Open open) : open_(std::move(open)) {}

  // The same statement on a shared connection; nullptr: it needs its own. It is finalized by Close.
  std::shared_ptr<Statement> Share(const Statement& own);
  // Before a checkpoint, which readers hold up.
  void LetGo() {
    if (reader_ != nullptr) reader_->LetGo();
  }
  // With the last client's connection. The next Share opens them again.
  void Close();

 private:
  const Open open_;
  // Apart from each other, because they look at different views, and a change of view empties the cache, too.
  std::shared_ptr<Connection> reader_, writer_;
  std::unordered_map<std::string, std::shared_ptr<Statement>> statements_;
};

}  // namespace engine
