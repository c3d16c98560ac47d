// Which connections keep SQLite's cache of pages: the most recently used. A cache only saves copies of pages, or reads of the page
// file, and nothing else empties that of a client which is idle, or does not read: half a megabyte for each of thousands.
//
// Knows sizes and the order of use. Does not know statements, nor what a connection is waiting for.
#pragma once

#include <cstddef>
#include <list>
#include <unordered_map>

namespace engine {

class Connection;

// Of all connections of an engine. Loop thread.
class PageCaches {
 public:
  // Every connection may keep so much: the upper levels of a few tables and indexes.
  static constexpr size_t kSmallBytes = 64 << 10;
  // With one more, that which was used least recently is emptied.
  static constexpr size_t kLargeMax = 128;

  void NoteUse(Connection* connection);  // not while it is busy
  void Forget(Connection* connection);   // before it closes

 private:
  std::list<Connection*> large_;  // the least recently used first
  std::unordered_map<Connection*, std::list<Connection*>::iterator> places_;
};

}  // namespace engine
