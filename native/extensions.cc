// See extensions.h.
#include "extensions.h"

#include <dlfcn.h>

namespace engine {

namespace {

std::string LoadOne(sqlite3* db, const std::string& path, const std::string& entry_point) {
  sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 1, nullptr);
  // Nobody would replicate what an extension wrote while it is loaded.
  sqlite3_exec(db, "PRAGMA query_only=ON", nullptr, nullptr, nullptr);
  char* text = nullptr;
  const int rc = sqlite3_load_extension(db, path.c_str(), entry_point.empty() ? nullptr : entry_point.c_str(), &text);
  sqlite3_exec(db, "PRAGMA query_only=OFF", nullptr, nullptr, nullptr);
  sqlite3_db_config(db, SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 0, nullptr);
  std::string problem;
  if (rc != SQLITE_OK) problem = text != nullptr && *text != '\0' ? text : sqlite3_errstr(rc);
  sqlite3_free(text);
  return problem;
}

}  // namespace

Extensions::~Extensions() { sqlite3_close(pin_); }

std::string Extensions::Add(const std::string& path, const std::string& entry_point) {
  // Ours are not found so (OpenLibrary of sqlite/host.c). This one would share that variable.
  if (dlsym(RTLD_DEFAULT, "sqlite3_api") != nullptr) {
    return "another SQLite in this process has loaded an extension, and each would call the wrong one: start the member first";
  }
  if (pin_ == nullptr) {
    const int rc = sqlite3_open(":memory:", &pin_);
    if (rc != SQLITE_OK) return sqlite3_errstr(rc);
  }
  std::string problem = LoadOne(pin_, path, entry_point);
  if (problem.empty()) list_.push_back({path, entry_point});
  return problem;
}

std::string Extensions::Load(sqlite3* db) const {
  for (const Extension& extension : list_) {
    const std::string problem = LoadOne(db, extension.path, extension.entry_point);
    if (!problem.empty()) return "cannot load " + extension.path + ": " + problem;
  }
  return {};
}

}  // namespace engine
