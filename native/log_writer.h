// Durable writes of the log that do not block the caller: io_uring, else a thread that blocks; Linux AIO on request.
// Knows descriptors, offsets and bytes; does not know segments, Node-API or libuv.
//
// A write is durable when its result is there (disk-format §10): the thread calls fdatasync, the others write with RWF_DSYNC,
// where the file system is known to honour that. One write is in flight per writer, because two or four gain nothing on a
// disk and would allow a later write to survive a crash that an earlier one did not.
//
// Threads: all functions are called from one thread, the owner's (the event loop). The kernel, or the writer's own
// thread, tells the end of a write by adding to the eventfd; the owner polls it and calls Reap.
// Memory: the bytes of a write belong to the caller and stay untouched until Reap returned true.
#pragma once
#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>

enum class LogWriteMethod { kIoUring, kAio, kThread };

const char* LogWriteMethodName(LogWriteMethod method);

struct LogWrite {
  int fd;
  const void* data;
  size_t bytes;
  uint64_t offset;
};

class LogWriter {
 public:
  // Waits for the write in flight (its result is lost), then frees everything but the eventfd, which is the owner's.
  virtual ~LogWriter() = default;
  // Starts a write; none may be in flight. 0, or -errno when the write was not started.
  virtual int Submit(const LogWrite& write) = 0;
  // True: the write in flight has ended with *result bytes written, or -errno. False: not yet.
  virtual bool Reap(int64_t* result) = 0;
  virtual LogWriteMethod method() const = 0;
};

// nullptr with *error = errno when this machine or container does not offer the method. `event_fd`: non-blocking.
std::unique_ptr<LogWriter> OpenLogWriter(LogWriteMethod method, int event_fd, int* error);

// Whether another method than the thread may write to this file. Any thread, but not the loop: it asks the file system.
bool HonoursDsync(int fd);

// Decides between an asynchronous method and the thread by the latencies it is told. io_uring and AIO complete a
// synchronous direct write through a kernel worker that does not get its turn while user code saturates the processors:
// 80 µs become 4 ms, and a blocking thread does not suffer. But it costs two wake-ups more for each write, and after a
// hiccup of the disk any method looks better than the one before: so medians decide, and the thread is kept only if the other
// method is slow again after it. Pure; counts writes, not time.
//
//   kWatching --slow--> kTrying (thread) --quicker--> kConfirming --slow again--> kHolding (thread) --> kConfirming
//                          '--no quicker--> kHolding --> kWatching     '--quick--> kWatching
class LogWriteChooser {
 public:
  // True: the next write goes to the thread.
  bool use_thread() const { return use_thread_; }
  // A write of at most kWatchedBytesMax ended after `latency_us` on the method that use_thread() named.
  void Observe(double latency_us);

  static constexpr size_t kWatchedBytesMax = 64 * 1024;
  static constexpr double kSlowUs = 1000;
  static constexpr int kTrialWrites = 16;
  static constexpr int kHoldWrites = 4096;

 private:
  enum class State { kWatching, kTrying, kConfirming, kHolding };
  State state_ = State::kWatching;
  bool use_thread_ = false;
  int writes_ = 0;                                // since the last decision
  std::array<double, kTrialWrites> window_us_{};  // the last of them
  double previous_us_ = 0;                        // the median at the last decision
};

// What the addon uses: a method with the thread beside it, as the way out when a submission is refused or the latency calls
// for it. The first write is the owner's trial of that method, and has no way out. `forced`: latency changes nothing.
class AdaptiveLogWriter final : public LogWriter {
 public:
  AdaptiveLogWriter(int event_fd, std::unique_ptr<LogWriter> primary, bool forced);
  ~AdaptiveLogWriter() override;
  int Submit(const LogWrite& write) override;
  bool Reap(int64_t* result) override;
  LogWriteMethod method() const override { return primary_->method(); }
  // Blocks until no write is in flight.
  void Drain();

 private:
  bool HasWayOut(const LogWriter& failed);
  LogWriter* Thread();  // nullptr when there is none to be had

  const int event_fd_;
  const std::unique_ptr<LogWriter> primary_;
  std::unique_ptr<LogWriter> thread_;
  const bool forced_;
  bool is_tried_ = false;
  LogWriteChooser chooser_;
  LogWriter* busy_ = nullptr;  // who has the write in flight
  LogWrite write_{};
  uint64_t started_ns_ = 0;
  bool chosen_ = false;  // the write in flight went where the chooser wanted it
};
