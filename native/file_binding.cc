// Calls on files, by threads of our own (decision 31). libuv's four are the application's: behind its hashes of passwords a vote
// or the next segment would wait for seconds. Knows system calls; does not know what a file holds, nor what an error means.
#include <fcntl.h>
#include <linux/falloc.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <cassert>
#include <cerrno>
#include <cstdio>
#include <functional>
#include <list>
#include <mutex>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "aligned_blocks.h"
#include "bindings.h"
#include "call.h"
#include "doorbell.h"
#include "log_writer.h"
#include "worker_pool.h"

namespace {

// Calls at once, of all nodes of an environment; further ones wait, in order. A node has one for each thing that it does at a time.
constexpr size_t kThreadsMax = 16;

// One for each environment, as long as that lives. Loop thread, except where it says otherwise.
class FileThreads {
 public:
  // The environment deletes it.
  explicit FileThreads(napi_env env) : env_(env), doorbell_(std::in_place, env, &tell_loop_) {
    napi_value name = nullptr;
    napi_create_string_utf8(env, "dqlite:file", NAPI_AUTO_LENGTH, &name);
    const auto on_closed = [](napi_env, void* self, void*) { delete static_cast<FileThreads*>(self); };
    const napi_status status =
        napi_create_threadsafe_function(env, nullptr, nullptr, name, 0, 1, this, on_closed, this, OnTold, &tell_loop_);
    assert(status == napi_ok);  // it runs no JavaScript
    napi_unref_threadsafe_function(env, tell_loop_);
    // Hooks run last in, first out: this one after those of log writers, and before the thread-safe function's.
    napi_add_env_cleanup_hook(env, [](void* self) { static_cast<FileThreads*>(self)->End(); }, this);
  }

  // A promise of what `call` gives, or of -errno for its -1. It may use the memory of `bytes`, which JavaScript leaves alone meanwhile.
  napi_value Run(std::function<int64_t()> call, napi_value bytes = nullptr) {
    napi_value promise = nullptr;
    napi_deferred deferred = nullptr;
    if (napi_create_promise(env_, &deferred, &promise) != napi_ok) throw EnvironmentEnds{};
    if (jobs_.empty()) napi_ref_threadsafe_function(env_, tell_loop_);  // the process waits for it
    const auto job = jobs_.emplace(jobs_.end(), env_, deferred, bytes);
    const auto run = [this, job, call = std::move(call)] {
      int64_t result;
      do result = call();
      while (result < 0 && errno == EINTR);
      job->result = result < 0 ? -errno : result;
      {
        const std::lock_guard guard(mutex_);
        completed_.push_back(job);
      }
      doorbell_->Ring();
    };
    if (!pool_.Submit(run)) run();  // no thread can be had: rather hold the loop than blame the disk
    return promise;
  }

  // These two by a call. What is still open when the environment ends is closed then, as Node does it for a worker thread.
  int Open(const char* path, int flags, mode_t mode) {
    const int fd = open(path, flags | O_CLOEXEC, mode);
    if (fd < 0) return fd;
    const std::lock_guard guard(mutex_);
    open_.insert(fd);
    return fd;
  }
  int Close(int fd) {
    {
      const std::lock_guard guard(mutex_);
      open_.erase(fd);
    }
    return close(fd) == 0 || errno == EINTR ? 0 : -1;  // it is closed all the same, and must not be again
  }

 private:
  // Keeps the memory of `bytes`. A reference does not suffice for an aligned block when the environment ends.
  struct Job {
    Job(napi_env env, napi_deferred deferred, napi_value bytes) : env(env), deferred(deferred) {
      if (bytes == nullptr) return;
      napi_create_reference(env, bytes, 1, &held);
      block = AlignedBlocks::Instance().Hold(BytesOf(env, bytes).data);
    }
    ~Job() {
      if (held != nullptr) napi_delete_reference(env, held);
      if (block != nullptr) AlignedBlocks::Instance().Release(block);
    }
    Job(const Job&) = delete;

    const napi_env env;
    const napi_deferred deferred;
    napi_ref held = nullptr;
    uint8_t* block = nullptr;
    int64_t result = 0;  // a thread's until it is among the completed
  };
  using JobPlace = std::list<Job>::iterator;

  static void OnTold(napi_env env, napi_value, void* self, void*) {
    if (env != nullptr) static_cast<FileThreads*>(self)->FinishCompleted();  // else it is gone already
  }

  void FinishCompleted() {
    std::vector<JobPlace> completed;
    {
      const std::lock_guard guard(mutex_);
      completed.swap(completed_);
    }
    for (const JobPlace job : completed) {
      napi_value result = nullptr;
      napi_create_int64(env_, job->result, &result);
      napi_resolve_deferred(env_, job->deferred, result);  // fails while a worker thread is being ended: nobody is left to be told
      jobs_.erase(job);
    }
    if (jobs_.empty()) napi_unref_threadsafe_function(env_, tell_loop_);
  }

  // Waits for the calls that run; the others are never made. Then nothing of ours writes any more, and locks may go.
  void End() {
    pool_.Stop();
    doorbell_.reset();
    completed_.clear();
    jobs_.clear();
    for (const int fd : open_) close(fd);
  }

  const napi_env env_;
  napi_threadsafe_function tell_loop_ = nullptr;
  std::optional<Doorbell> doorbell_;  // any thread rings it
  WorkerPool pool_{WorkerPool::Urgent{}, kThreadsMax};
  std::list<Job> jobs_;
  std::mutex mutex_;  // for these two, which any thread changes
  std::vector<JobPlace> completed_;
  std::set<int> open_;
};

// Each gives a promise of the system call's result, or of -errno. The caller keeps a descriptor open until then.

FileThreads* ThreadsOf(const Call& call) { return static_cast<FileThreads*>(call.data); }
int IntOf(const Call& call, int i) { return static_cast<int>(call.Number(i)); }
off_t OffsetOf(const Call& call, int i) { return static_cast<off_t>(call.Number(i)); }

// One with a NUL in it names nothing, rather than what comes before that.
std::string PathOf(const Call& call, int i) {
  const std::string path = call.Text(i);
  return path.contains('\0') ? "" : path;
}

// open(path, flags, mode)
napi_value Open(const Call& call) {
  FileThreads* threads = ThreadsOf(call);
  return threads->Run([threads, path = PathOf(call, 0), flags = IntOf(call, 1), mode = static_cast<mode_t>(IntOf(call, 2))] {
    return threads->Open(path.c_str(), flags, mode);
  });
}

// close(fd)
napi_value Close(const Call& call) {
  FileThreads* threads = ThreadsOf(call);
  return threads->Run([threads, fd = IntOf(call, 0)] { return threads->Close(fd); });
}

// read(fd, target, position), write(fd, source, position)
template <auto transfer>
napi_value Transfer(const Call& call) {
  const int fd = IntOf(call, 0);
  const Bytes bytes = call.GetBytes(1);
  const off_t position = OffsetOf(call, 2);
  return ThreadsOf(call)->Run([=] { return transfer(fd, bytes.data, bytes.size, position); }, call.Value(1));
}

// fsync(fd), fdatasync(fd)
template <int (*sync)(int)>
napi_value Sync(const Call& call) {
  return ThreadsOf(call)->Run([fd = IntOf(call, 0)] { return sync(fd); });
}

// size(fd)
napi_value Size(const Call& call) {
  return ThreadsOf(call)->Run([fd = IntOf(call, 0)] {
    struct stat status;
    return fstat(fd, &status) == 0 ? status.st_size : -1;
  });
}

// links(fd). How many names the file has.
napi_value Links(const Call& call) {
  return ThreadsOf(call)->Run([fd = IntOf(call, 0)] {
    struct stat status;
    return fstat(fd, &status) == 0 ? static_cast<int64_t>(status.st_nlink) : -1;
  });
}

// honoursDsync(fd). 1 or 0.
napi_value AskDsync(const Call& call) {
  return ThreadsOf(call)->Run([fd = IntOf(call, 0)] { return HonoursDsync(fd) ? 1 : 0; });
}

// ftruncate(fd, bytes)
napi_value Truncate(const Call& call) {
  return ThreadsOf(call)->Run([fd = IntOf(call, 0), bytes = OffsetOf(call, 1)] { return ftruncate(fd, bytes); });
}

// fallocate(fd, bytes, zeroes). With `zeroes`, what the file holds there becomes zero.
napi_value Allocate(const Call& call) {
  const int mode = call.Bool(2) ? FALLOC_FL_ZERO_RANGE : 0;
  return ThreadsOf(call)->Run([fd = IntOf(call, 0), mode, bytes = OffsetOf(call, 1)] { return fallocate(fd, mode, 0, bytes); });
}

// uncache(fd). What of the file is on the disk leaves the system's page cache.
napi_value Uncache(const Call& call) {
  return ThreadsOf(call)->Run([fd = IntOf(call, 0)] {
    errno = posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    return errno == 0 ? 0 : -1;
  });
}

// rename(from, to)
napi_value Rename(const Call& call) {
  return ThreadsOf(call)->Run([from = PathOf(call, 0), to = PathOf(call, 1)] { return rename(from.c_str(), to.c_str()); });
}

// unlink(path)
napi_value Unlink(const Call& call) {
  return ThreadsOf(call)->Run([path = PathOf(call, 0)] { return unlink(path.c_str()); });
}

// freeBytes(path). What a user without privileges may still write to that file system.
napi_value FreeBytes(const Call& call) {
  return ThreadsOf(call)->Run([path = PathOf(call, 0)]() -> int64_t {
    struct statvfs status;
    if (statvfs(path.c_str(), &status) != 0) return -1;
    if (status.f_blocks > 0) return static_cast<int64_t>(status.f_bavail * status.f_frsize);
    errno = ENOSYS;  // one that does not count, as ramfs, says 0 of 0
    return -1;
  });
}

}  // namespace

void InitFiles(Napi::Env env, Napi::Object exports) {
  auto* threads = new FileThreads(env);
  const Napi::Object files = Napi::Object::New(env);
  AddFunction(files, "open", Export<Open>, threads);
  AddFunction(files, "close", Export<Close>, threads);
  AddFunction(files, "read", Export<Transfer<pread>>, threads);
  AddFunction(files, "write", Export<Transfer<pwrite>>, threads);
  AddFunction(files, "fsync", Export<Sync<fsync>>, threads);
  AddFunction(files, "fdatasync", Export<Sync<fdatasync>>, threads);
  AddFunction(files, "size", Export<Size>, threads);
  AddFunction(files, "links", Export<Links>, threads);
  AddFunction(files, "honoursDsync", Export<AskDsync>, threads);
  AddFunction(files, "ftruncate", Export<Truncate>, threads);
  AddFunction(files, "fallocate", Export<Allocate>, threads);
  AddFunction(files, "uncache", Export<Uncache>, threads);
  AddFunction(files, "rename", Export<Rename>, threads);
  AddFunction(files, "unlink", Export<Unlink>, threads);
  AddFunction(files, "freeBytes", Export<FreeBytes>, threads);
  exports.Set("files", files);
}
