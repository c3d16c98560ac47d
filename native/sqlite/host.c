// What SQLite asks of the process: its environment, random bytes, libraries. A part of sqlite.c: knows that the process has other
// threads, and other SQLites.

char* getenv(const char* name);
#include <sys/random.h>

// SQLite would read the environment for each temporary file, also on a worker, while a write to process.env may free it.
static struct {
  const char* name;
  char* value;
} variables[] = {{"SQLITE_TMPDIR", 0}, {"TMPDIR", 0}};

static int RememberVariables(void) {
  for (int i = 0; i < ArraySize(variables); i++) {
    const char* const value = getenv(variables[i].name);
    free(variables[i].value);  // from before a sqlite3_shutdown
    variables[i].value = value == 0 ? 0 : strdup(value);
    if (value != 0 && variables[i].value == 0) return SQLITE_NOMEM;
  }
  return SQLITE_OK;
}

char* dqlite_remembered_variable(const char* name) {
  for (int i = 0; i < ArraySize(variables); i++) {
    if (strcmp(name, variables[i].name) == 0) return variables[i].value;
  }
  return 0;
}

// Where SQLite cannot open /dev/urandom, as without a free descriptor, it seeds random() by the time and the pid, for good.
static int RandomBytes(sqlite3_vfs* vfs, int bytes, char* out) {
  return getrandom(out, (size_t)bytes, 0) == bytes ? bytes : unixRandomness(vfs, bytes, out);
}

// An extension calls SQLite through its variable `sqlite3_api`. Opened with RTLD_GLOBAL all share one, which leads to the SQLite
// that has loaded one last: that may be node:sqlite's.
static void* OpenLibrary(sqlite3_vfs* vfs, const char* path) { return dlopen(path, RTLD_NOW | RTLD_LOCAL); }

int dqlite_initialize(const char* unused) {
  sqlite3_vfs* const host = vfsList;  // "unix"; sqlite3_vfs_find would begin the initialization again
  host->xRandomness = RandomBytes;
  host->xDlOpen = OpenLibrary;
  tzset();  // else glibc reads TZ in the first localtime_r. Node calls it again when process.env.TZ is written
  return RememberVariables();
}
