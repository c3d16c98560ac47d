// The VFS as SQLite sees it: databases by name, and the methods of sqlite3_vfs and sqlite3_file that lead to them. Knows
// which files may be opened. Does not know how a Database keeps its pages and views (vfs.h).
#pragma once

#include <cstdint>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <unordered_map>

#include "sql_memory.h"
#include "sqlite3.h"
#include "vfs.h"

namespace vfs {

// What a name stands for: the content can be replaced while the name stays.
struct Slot {
  std::string name;
  std::shared_ptr<Database> database;
  uint32_t connections = 0;
};

// One instance per engine, registered with SQLite under a name of its own.
class Vfs {
 public:
  explicit Vfs(const Options& options);
  ~Vfs();  // no connection may be open
  Vfs(const Vfs&) = delete;
  Vfs& operator=(const Vfs&) = delete;

  static bool IsName(std::string_view name);           // may a database have this name?
  std::shared_ptr<Slot> Open(const std::string& name);  // existing or new
  std::shared_ptr<Slot> Find(const std::string& name) const;
  bool Drop(const std::string& name);                  // false: connections are open
  const Options& options() const { return options_; }
  // For the databases that are made from now on.
  void set_page_file(std::shared_ptr<PageFile> file) { options_.page_file = std::move(file); }
  const std::shared_ptr<sql_memory::Limit>& memory() const { return memory_; }

  // Opens SQLite on the slot's database; the caller owns the handle and has counted the connection.
  int Connect(const Slot& slot, sqlite3** out);
  // The main file's state of a connection.
  static bool HoldsWriteLock(sqlite3* db);
  // While this is true it gets no write lock: its statement ends with SQLITE_READONLY.
  static void RefuseWritesWhile(sqlite3* db, const bool* reads_only);
  static bool IsReading(sqlite3* db);   // has a view, which a checkpoint has to leave
  static void DeleteAtCommit(sqlite3* db);     // of the write transaction that it has open
  static bool TakeDeleteRefused(sqlite3* db);  // was a deletion refused because of other changes? Forgets it
  static bool IsTooBig(sqlite3* db);
  static TooBig TakeTooBig(sqlite3* db);  // was a commit refused for its size? Forgets it

 private:
  friend struct VfsMethods;
  std::shared_ptr<Database> FindDatabase(std::string_view name) const;

  Options options_;
  const std::shared_ptr<sql_memory::Limit> memory_;
  std::string registered_name_;
  sqlite3_vfs methods_{};
  sqlite3_vfs* unix_;
  mutable std::mutex mutex_;
  std::unordered_map<std::string, std::shared_ptr<Slot>> by_name_;
  const Slot* connecting_ = nullptr;  // the only time at which a main file may be opened (no ATTACH)
};

}  // namespace vfs
