// What all objects of one engine share, and the jobs of its workers: from the loop to a thread, and back into a promise.
// Does not know what a job does, nor the classes that JavaScript sees (engine_binding.cc).
//
// A running job keeps the EngineCore and its connection. The environment's cleanup hook interrupts what runs and joins the
// threads, so a worker never outlives the environment, and never touches it.
#pragma once

#include <node_api.h>

#include <cstdint>
#include <functional>
#include <list>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "connection.h"
#include "direct_requests.h"
#include "doorbell.h"
#include "extensions.h"
#include "function_binding.h"
#include "page_file.h"
#include "sqlite_vfs.h"
#include "worker_pool.h"

struct Environment;  // engine_binding.cc

// Loop thread.
class EngineCore : public std::enable_shared_from_this<EngineCore> {
 public:
  // What a worker does, as a rule with a connection, which is busy meanwhile.
  struct Job {
    void SetBusy(bool is_busy) const {
      if (connection != nullptr) connection->set_busy(is_busy);
    }
    void Interrupt() const {
      if (connection != nullptr) connection->Interrupt();
    }

    std::shared_ptr<engine::Connection> connection;
    std::function<void()> run;    // worker
    std::function<int()> finish;  // loop: what the promise gets
    napi_deferred deferred = nullptr;
  };

  EngineCore(napi_env env, Environment* environment, const vfs::Options& options, size_t threads_max, size_t processors,
             int budget_ms);
  ~EngineCore();

  // A job waits only for those of its kind. One that is urgent waits for none, and as a rule has the priority of the loop.
  enum class Kind { kQuery, kCompiling, kUrgent, kDiscarding, kPaging };
  // Returns the promise.
  napi_value RunOnWorker(Job described, Kind kind, Admission::Shape shape = Admission::kNeverHeavy);
  // A job that waits for a thread ends here, as interrupted. False: there is none, or it has one.
  bool Withdraw(engine::Connection* connection);
  // Withdraws it if it can: the queries before one that waits may never end, and it keeps its view.
  void Interrupt(engine::Connection* connection);
  void InterruptAll();

  // For every connection, which may live longer than this.
  std::shared_ptr<engine::LoopTurn> SharedLoopTurn();
  // Frees what nobody uses any more, which takes as long as it is large. Urgent: memory must not pile up behind queries.
  void Discard(std::shared_ptr<void> unused);
  // A promise that all is freed which was discarded so far: Stop would wait for that on the loop.
  napi_value WhenDiscarded();
  // For the page file, which may live longer than this: Stop takes it away.
  vfs::PageFile::Writer PageWriter();
  // A promise that the writer has done what it was called for so far.
  napi_value WhenPagesWritten();
  // A hint: without a thread, or with another C library, it does nothing.
  void Trim();

  // Joins the workers. What they ran is not finished: only for an end at which nobody waits for it.
  void Stop();
  bool is_stopped() const { return stopped_; }

  // What the application adds to SQL is on every connection that is opened from then on.
  void AddFunctions(napi_value definitions, napi_value later, int call_ms_max);
  bool extends_sql() const { return functions != nullptr || !extensions.empty(); }
  std::string Install(sqlite3* db, engine::Connection* connection) const;

  const napi_env env;
  Environment* const environment;
  const std::shared_ptr<vfs::Vfs> vfs;
  const std::shared_ptr<engine::Permit> permit = std::make_shared<engine::Permit>();
  const std::shared_ptr<engine::StatementCosts> costs = std::make_shared<engine::StatementCosts>();
  const std::shared_ptr<engine::PageCaches> page_caches = std::make_shared<engine::PageCaches>();
  // For shared connections. Urgent: to close one the loop waits until its job has noticed the interrupt.
  const std::shared_ptr<WorkerPool> schema_pool = std::make_shared<WorkerPool>(WorkerPool::Urgent{}, 1);
  const int budget_ms;
  engine::Extensions extensions;
  std::shared_ptr<SqlFunctions> functions;  // nullptr: there are none

 private:
  WorkerPool& PoolOf(Kind kind);
  void ConnectWithLoop();
  static void OnEnvironmentEnds(void* data);
  static void OnTold(napi_env env, napi_value, void* context, void*);
  void FinishCompleted();

  WorkerPool pool_;
  WorkerPool compiling_pool_;  // queries may never end, and a write must not wait for them to be compiled
  // Everybody who writes waits for a writer's job. There is one for a database at most, so it needs no limit.
  WorkerPool urgent_pool_;
  WorkerPool discard_pool_{WorkerPool::Urgent{}, 1};
  WorkerPool paging_pool_{WorkerPool::Urgent{}, 1};  // its disk may hang
  std::shared_ptr<engine::LoopTurn> loop_turn_;
  napi_threadsafe_function tell_loop_ = nullptr;
  std::unique_ptr<Doorbell> doorbell_;  // for workers, as long as there are any
  std::list<std::unique_ptr<Job>> running_;
  std::shared_ptr<EngineCore> self_;  // while something runs
  bool stopped_ = false;
  bool environment_ended_ = false;
  std::mutex mutex_;
  std::vector<Job*> completed_;  // run, not finished yet
};
