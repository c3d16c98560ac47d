// See core_binding.h.
#include "core_binding.h"

#include <napi.h>

#include <algorithm>
#include <cassert>
#include <mutex>
#include <utility>

#if defined(__GLIBC__)
#include <malloc.h>
#endif

namespace {

constexpr size_t kUrgentJobsPerProcessor = 4;

void DeleteContext(napi_env, void* data, void*) { delete static_cast<std::weak_ptr<EngineCore>*>(data); }

}  // namespace

EngineCore::EngineCore(napi_env env, Environment* environment, const vfs::Options& options, size_t threads_max,
                       size_t processors, int budget_ms)
    : env(env),
      environment(environment),
      vfs(std::make_shared<vfs::Vfs>(options)),
      budget_ms(budget_ms),
      pool_(threads_max, processors),
      compiling_pool_(threads_max, processors),
      urgent_pool_(WorkerPool::Urgent{kUrgentJobsPerProcessor * processors}, SIZE_MAX) {}

EngineCore::~EngineCore() {
  Stop();
  if (tell_loop_ == nullptr || environment_ended_) return;
  napi_remove_env_cleanup_hook(env, OnEnvironmentEnds, this);
  napi_release_threadsafe_function(tell_loop_, napi_tsfn_abort);
}

napi_value EngineCore::RunOnWorker(Job described, Kind kind, Admission::Shape shape) {
  napi_value promise = nullptr;
  auto job = std::make_unique<Job>(std::move(described));
  napi_create_promise(env, &job->deferred, &promise);
  ConnectWithLoop();
  Job* raw = job.get();
  raw->SetBusy(true);
  if (running_.empty()) {
    self_ = shared_from_this();
    napi_ref_threadsafe_function(env, tell_loop_);  // the process waits for the answer
  }
  running_.push_back(std::move(job));
  const auto run = [this, raw] {
    raw->run();
    bool tell;
    {
      const std::lock_guard guard(mutex_);
      tell = completed_.empty();
      completed_.push_back(raw);
    }
    if (tell) doorbell_->Ring();
  };
  if (!PoolOf(kind).Submit(run, raw->connection.get(), shape)) {
    const std::lock_guard guard(mutex_);
    raw->Interrupt();  // what runs, here, then only says so
    raw->run();
    if (raw->connection != nullptr) raw->connection->BlameLackOfThreads();
    completed_.push_back(raw);
    napi_call_threadsafe_function(tell_loop_, nullptr, napi_tsfn_nonblocking);
  }
  return promise;
}

WorkerPool& EngineCore::PoolOf(Kind kind) {
  if (kind == Kind::kQuery) return pool_;
  if (kind == Kind::kCompiling) return compiling_pool_;
  if (kind == Kind::kPaging) return paging_pool_;
  return kind == Kind::kUrgent ? urgent_pool_ : discard_pool_;
}

bool EngineCore::Withdraw(engine::Connection* connection) {
  std::function<void()> run = pool_.Withdraw(connection);
  if (!run) run = compiling_pool_.Withdraw(connection);
  if (!run) return false;
  connection->Interrupt();
  run();
  return true;
}

void EngineCore::Interrupt(engine::Connection* connection) {
  if (!Withdraw(connection)) connection->Interrupt();
}

void EngineCore::InterruptAll() {
  for (const std::unique_ptr<Job>& job : running_) job->Interrupt();
}

std::shared_ptr<engine::LoopTurn> EngineCore::SharedLoopTurn() {
  if (loop_turn_ != nullptr) return loop_turn_;
  return loop_turn_ = std::make_shared<engine::LoopTurn>([weak = weak_from_this()] {
           const std::shared_ptr<EngineCore> core = weak.lock();
           if (core == nullptr || core->stopped_) return;
           core->ConnectWithLoop();
           napi_call_threadsafe_function(core->tell_loop_, nullptr, napi_tsfn_nonblocking);
         });
}

void EngineCore::Discard(std::shared_ptr<void> unused) {
  if (unused == nullptr) return;
  auto held = std::make_shared<std::shared_ptr<void>>(std::move(unused));
  if (!discard_pool_.Submit([held] { held->reset(); })) held->reset();
}

// That pool has one thread, which takes its jobs in order.
napi_value EngineCore::WhenDiscarded() { return RunOnWorker({nullptr, [] {}, [] { return 0; }}, Kind::kDiscarding); }

vfs::PageFile::Writer EngineCore::PageWriter() {
  return [this](std::function<void()> job) { return paging_pool_.Submit(std::move(job)); };
}

napi_value EngineCore::WhenPagesWritten() { return RunOnWorker({nullptr, [] {}, [] { return 0; }}, Kind::kPaging); }

void EngineCore::Trim() {
#if defined(__GLIBC__)
  pool_.Submit([] {
    // Beside another allocator, as jemalloc, this is what initializes glibc's. If two threads do, the second to end aborts the process.
    static std::mutex one_at_a_time;
    const std::lock_guard lock(one_at_a_time);
    malloc_trim(0);
  });
#endif
}

void EngineCore::Stop() {
  if (stopped_) return;
  stopped_ = true;
  InterruptAll();
  if (functions != nullptr) functions->Stop();  // workers may wait for us
  pool_.Stop();
  compiling_pool_.Stop();
  urgent_pool_.Stop();
  schema_pool->Stop();
  discard_pool_.Stop();
  if (const auto& file = vfs->options().page_file) {
    file->set_paused(true);  // nobody will read what is queued
    paging_pool_.Stop();
    file->Close();
  }
  doorbell_ = nullptr;
  for (const std::unique_ptr<Job>& job : running_) job->SetBusy(false);
  functions = nullptr;  // gone with the last connection
}

void EngineCore::AddFunctions(napi_value definitions, napi_value later, int call_ms_max) {
  functions = std::make_shared<SqlFunctions>(
      env, later, call_ms_max, [this] { napi_call_threadsafe_function(tell_loop_, nullptr, napi_tsfn_nonblocking); });
  uint32_t count = 0;
  napi_get_array_length(env, definitions, &count);
  for (uint32_t i = 0; i < count; i++) {
    napi_value definition = nullptr;
    napi_get_element(env, definitions, i, &definition);
    functions->Add(definition);
  }
}

std::string EngineCore::Install(sqlite3* db, engine::Connection* connection) const {
  if (!extensions.empty()) connection->set_has_extensions();
  const std::string problem = extensions.Load(db);
  if (!problem.empty() || functions == nullptr) return problem;
  return functions->Install(db, connection) == SQLITE_OK ? "" : sqlite3_errmsg(db);
}

void EngineCore::ConnectWithLoop() {
  if (tell_loop_ != nullptr) return;
  const Napi::HandleScope scope(env);  // a request that needs no JavaScript has none
  napi_value name = nullptr;
  napi_create_string_utf8(env, "dqlite worker", NAPI_AUTO_LENGTH, &name);
  auto* context = new std::weak_ptr<EngineCore>(shared_from_this());
  if (!stopped_) doorbell_ = std::make_unique<Doorbell>(env, &tell_loop_);
  napi_create_threadsafe_function(env, nullptr, nullptr, name, 0, 1, context, DeleteContext, context, OnTold,
                                  &tell_loop_);
  napi_unref_threadsafe_function(env, tell_loop_);
  // Hooks run last in, first out: ours comes before the thread-safe function's, when it can still be called.
  napi_add_env_cleanup_hook(env, OnEnvironmentEnds, this);
}

void EngineCore::OnEnvironmentEnds(void* data) {
  EngineCore* core = static_cast<EngineCore*>(data);
  core->environment_ended_ = true;
  core->Stop();
  core->running_.clear();
  const std::shared_ptr<EngineCore> last = std::move(core->self_);
}

void EngineCore::OnTold(napi_env env, napi_value, void* context, void*) {
  if (env == nullptr) return;  // the environment ends: the context is gone already
  const std::shared_ptr<EngineCore> core = static_cast<std::weak_ptr<EngineCore>*>(context)->lock();
  if (core == nullptr || core->stopped_) return;
  if (core->loop_turn_ != nullptr) core->loop_turn_->End();
  if (core->functions != nullptr) core->functions->OnTold();
  core->FinishCompleted();
}

void EngineCore::FinishCompleted() {
  std::vector<Job*> completed;
  {
    const std::lock_guard guard(mutex_);
    completed.swap(completed_);
  }
  for (Job* raw : completed) {
    const auto place = std::ranges::find_if(running_, [raw](const auto& job) { return job.get() == raw; });
    assert(place != running_.end());
    const std::unique_ptr<Job> job = std::move(*place);
    running_.erase(place);
    job->SetBusy(false);
    napi_value number = nullptr;
    napi_create_int32(env, job->finish(), &number);
    napi_resolve_deferred(env, job->deferred, number);
  }
  if (running_.empty() && self_ != nullptr) {
    napi_unref_threadsafe_function(env, tell_loop_);
    self_ = nullptr;  // the caller holds another
  }
}
