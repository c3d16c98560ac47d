// See function_binding.h.
#include "function_binding.h"

#include <cassert>
#include <chrono>
#include <cmath>
#include <cstring>

namespace {

constexpr double kSafeIntegerMax = 9007199254740991;  // 2^53 - 1
// Of a text that clients still take as an error's.
constexpr size_t kErrorBytesMax = 1000;

// Workers are answered for so long in one turn of the loop. Each of them asks once for every row, so the loop waits a little
// for the next question: with one answer in a turn a busy loop would give a few hundred in a second.
constexpr std::chrono::microseconds kServeMax{2000};
constexpr std::chrono::microseconds kPauseMax{100};

napi_ref KeepIfObject(napi_env env, napi_value value) {
  napi_valuetype type = napi_undefined;
  napi_typeof(env, value, &type);
  napi_ref reference = nullptr;
  if (type == napi_function || type == napi_object) napi_create_reference(env, value, 1, &reference);
  return reference;
}

napi_value Get(napi_env env, napi_value object, const char* name) {
  napi_value value = nullptr;
  napi_get_named_property(env, object, name, &value);
  return value;
}

std::string ToText(napi_env env, napi_value value) {
  size_t bytes = 0;
  if (napi_get_value_string_utf8(env, value, nullptr, 0, &bytes) != napi_ok) return {};
  std::string text(bytes, '\0');
  napi_get_value_string_utf8(env, value, text.data(), bytes + 1, &bytes);
  return text;
}

int ToInt(napi_env env, napi_value value) {
  int32_t result = 0;
  napi_get_value_int32(env, value, &result);
  return result;
}

// Is the thread being ended? Then Node-API refuses whatever might run JavaScript. No exception may be pending.
bool IsEnding(napi_env env) {
  napi_value undefined = nullptr;
  bool is_equal = false;
  napi_get_undefined(env, &undefined);
  return napi_strict_equals(env, undefined, undefined, &is_equal) != napi_ok;
}

}  // namespace

SqlFunctions::SqlFunctions(napi_env env, napi_value later, int call_ms_max, std::function<void()> tell_loop)
    : env_(env), tell_loop_(std::move(tell_loop)), call_ms_max_(call_ms_max), limit_(call_ms_max),
      later_(KeepIfObject(env, later)) {}

SqlFunctions::~SqlFunctions() { Stop(); }

void SqlFunctions::Add(napi_value definition) {
  auto function = std::make_unique<Function>();
  function->name = ToText(env_, Get(env_, definition, "name"));
  function->arguments = ToInt(env_, Get(env_, definition, "arguments"));
  const int flags = ToInt(env_, Get(env_, definition, "flags"));
  function->flags = SQLITE_UTF8 | ((flags & 1) != 0 ? SQLITE_DETERMINISTIC : 0) | ((flags & 2) != 0 ? SQLITE_DIRECTONLY : 0);
  function->bigints = (flags & 4) != 0;
  function->call = KeepIfObject(env_, Get(env_, definition, "call"));
  function->inverse = KeepIfObject(env_, Get(env_, definition, "inverse"));
  function->result = KeepIfObject(env_, Get(env_, definition, "result"));
  functions_.push_back(std::move(function));
}

int SqlFunctions::Install(sqlite3* db, engine::Connection* connection) {
  const auto destroy = [](void* installed) { delete static_cast<Installed*>(installed); };
  for (const std::unique_ptr<Function>& each : functions_) {
    const char* name = each->name.c_str();
    // SQLite deletes it also when it refuses the function.
    auto* installed = new Installed{shared_from_this(), each.get(), connection};
    int rc;
    if (each->result == nullptr) {
      rc = sqlite3_create_function_v2(db, name, each->arguments, each->flags, installed, OnRow<Action::kCall>, nullptr, nullptr,
                                      destroy);
    } else if (each->inverse == nullptr) {
      rc = sqlite3_create_function_v2(db, name, each->arguments, each->flags, installed, nullptr, OnRow<Action::kStep>,
                                      OnEnd<Action::kFinal>, destroy);
    } else {
      rc = sqlite3_create_window_function(db, name, each->arguments, each->flags, installed, OnRow<Action::kStep>,
                                          OnEnd<Action::kFinal>, OnEnd<Action::kValue>, OnRow<Action::kInverse>, destroy);
    }
    if (rc != SQLITE_OK) return rc;
  }
  return SQLITE_OK;
}

void SqlFunctions::Enter(const Question& question) {
  SqlFunctions& host = *static_cast<Installed*>(sqlite3_user_data(question.context))->host;
  if (std::this_thread::get_id() == host.loop_) {
    host.Answer(question);
  } else {
    host.Ask(question);
  }
}

// ------------------------------------------------------------------------------------------------- workers and the loop

void SqlFunctions::Ask(const Question& question) {
  std::unique_lock lock(mutex_);
  if (stopped_) {
    sqlite3_result_error_code(question.context, SQLITE_INTERRUPT);
    return;
  }
  Asked asked{question};
  asked_.push_back(&asked);
  if (is_told_) {
    asks_.NotifyAll();
  } else {
    is_told_ = true;
    tell_loop_();
  }
  asked.answered.wait(lock, [&asked] { return asked.is_answered; });
}

// Not served here: what told us comes round many times before the loop has its turn.
void SqlFunctions::OnTold() {
  if (is_due_) return;
  {
    const std::lock_guard guard(mutex_);
    if (asked_.empty()) return;
  }
  is_due_ = true;
  napi_value undefined = nullptr, later = nullptr;
  napi_get_undefined(env_, &undefined);
  napi_get_reference_value(env_, later_, &later);
  napi_call_function(env_, undefined, later, 0, nullptr, nullptr);
}

void SqlFunctions::Serve() {
  using Clock = std::chrono::steady_clock;
  const Clock::time_point end = Clock::now() + kServeMax;
  is_due_ = false;
  {
    std::unique_lock lock(mutex_);
    while (Clock::now() < end && asks_.WaitFor(&lock, kPauseMax, [this] { return !asked_.empty(); })) {
      Asked* asked = asked_.front();
      asked_.pop_front();
      lock.unlock();
      sql_memory::Charge* const own = sql_memory::ExchangeCharge(asked->charge);
      Answer(asked->question);
      sql_memory::ExchangeCharge(own);
      lock.lock();
      asked->is_answered = true;
      asked->answered.notify_one();  // under the lock: then it is gone
    }
    is_told_ = !asked_.empty();
  }
  OnTold();
}

void SqlFunctions::Stop() {
  assert(!is_calling_);  // a function cannot end what it runs in
  {
    const std::lock_guard guard(mutex_);
    if (stopped_) return;
    stopped_ = true;
    for (Asked* asked : asked_) {
      sqlite3_result_error_code(asked->question.context, SQLITE_INTERRUPT);
      asked->is_answered = true;
      asked->answered.notify_one();
    }
    asked_.clear();
  }
  // What the functions refer to may refer to the engine: nothing of that would ever be freed.
  for (const std::unique_ptr<Function>& each : functions_) {
    for (napi_ref reference : {each->call, each->inverse, each->result}) {
      if (reference != nullptr) napi_delete_reference(env_, reference);
    }
  }
  napi_delete_reference(env_, later_);
}

// ------------------------------------------------------------------------------------------------- one call, loop thread

void SqlFunctions::Answer(const Question& question) {
  const Installed& installed = *static_cast<Installed*>(sqlite3_user_data(question.context));
  const Action action = question.action;
  const bool adds = action == Action::kStep || action == Action::kInverse;
  Group* group = nullptr;
  if (action != Action::kCall) {
    // Without a row there is no group.
    group = static_cast<Group*>(sqlite3_aggregate_context(question.context, adds ? sizeof(Group) : 0));
    if (adds && group == nullptr) return sqlite3_result_error_nomem(question.context);
  }
  if (group == nullptr || !group->has_failed) {
    // SQLite looks at its own limits once in a hundred steps, which may be as many calls.
    if (stopped_ || installed.connection->ShallEnd()) {
      sqlite3_result_error_code(question.context, SQLITE_INTERRUPT);
    } else {
      std::string problem;
      if (!Call(*installed.function, question, group, &problem)) {
        problem = installed.function->name + "() failed: " + problem;
        sqlite3_result_error(question.context, problem.c_str(), static_cast<int>(engine::Shortened(problem, kErrorBytesMax).size()));
        if (group != nullptr) group->has_failed = true;
      }
    }
  }
  if (action == Action::kFinal && group != nullptr && group->state != nullptr) {
    napi_delete_reference(env_, group->state);
    group->state = nullptr;
  }
}

bool SqlFunctions::Call(const Function& function, const Question& question, Group* group, std::string* problem) {
  const Action action = question.action;
  const bool adds = action == Action::kStep || action == Action::kInverse;
  napi_handle_scope scope = nullptr;
  if (napi_open_handle_scope(env_, &scope) != napi_ok) {
    *problem = "JavaScript has ended";
    return false;
  }
  bool done = false;
  napi_value undefined = nullptr, called = nullptr, result = nullptr;
  napi_get_undefined(env_, &undefined);
  napi_ref reference = function.call;
  if (action == Action::kInverse) reference = function.inverse;
  if (action == Action::kValue || action == Action::kFinal) reference = function.result;
  napi_get_reference_value(env_, reference, &called);
  arguments_.clear();
  if (action != Action::kCall) {
    arguments_.push_back(undefined);
    if (group != nullptr && group->state != nullptr) napi_get_reference_value(env_, group->state, &arguments_[0]);
  }
  if (!limit_.Prepare()) {
    *problem = "no thread could be started to keep functionMsMax: the node's process is at its limit of tasks or of memory";
  } else if (ToJavaScript(function, question, problem)) {
    is_calling_ = true;
    limit_.Begin();
    const napi_status status = napi_call_function(env_, undefined, called, arguments_.size(), arguments_.data(), &result);
    const bool ended = limit_.End();
    is_calling_ = false;
    if (ended) {
      TakeException();
      if (IsEnding(env_)) limit_.EndAll();
      *problem = "it took longer than functionMsMax, " + std::to_string(call_ms_max_) + " ms, and was ended";
    } else if (status != napi_ok) {
      *problem = TakeException();
    } else if (adds) {
      if (group->state == nullptr) napi_create_reference(env_, result, 1, &group->state);
      done = true;
    } else {
      done = SetResult(question.context, result, problem);
    }
  }
  napi_close_handle_scope(env_, scope);
  return done;
}

// Appends to arguments_.
bool SqlFunctions::ToJavaScript(const Function& function, const Question& question, std::string* problem) {
  const auto lacks_memory = [problem] {
    *problem = "out of memory";
    return false;
  };
  for (int i = 0; i < question.count; i++) {
    sqlite3_value* value = question.values[i];
    napi_value converted = nullptr;
    napi_status status = napi_ok;
    switch (sqlite3_value_type(value)) {
      case SQLITE_INTEGER: {
        const int64_t integer = sqlite3_value_int64(value);
        if (function.bigints) {
          status = napi_create_bigint_int64(env_, integer, &converted);
        } else if (std::abs(static_cast<double>(integer)) <= kSafeIntegerMax) {
          status = napi_create_double(env_, static_cast<double>(integer), &converted);
        } else {
          *problem = "argument " + std::to_string(i + 1) +
                     " is an integer that a number cannot hold; define the function with integers: 'bigint'";
          return false;
        }
        break;
      }
      case SQLITE_FLOAT:
        status = napi_create_double(env_, sqlite3_value_double(value), &converted);
        break;
      case SQLITE_TEXT: {
        const char* text = reinterpret_cast<const char*>(sqlite3_value_text(value));
        if (text == nullptr) return lacks_memory();
        status = napi_create_string_utf8(env_, text, static_cast<size_t>(sqlite3_value_bytes(value)), &converted);
        break;
      }
      case SQLITE_BLOB: {
        // A copy: JavaScript may keep it.
        const auto length = static_cast<size_t>(sqlite3_value_bytes(value));
        const void* bytes = sqlite3_value_blob(value);  // the zeros of a zeroblob() are made now
        if (bytes == nullptr && length > 0) return lacks_memory();
        status = napi_create_buffer_copy(env_, length, bytes, nullptr, &converted);
        break;
      }
      default:
        status = napi_get_null(env_, &converted);
        break;
    }
    if (status != napi_ok) {
      TakeException();
      *problem = "argument " + std::to_string(i + 1) + " is too large for JavaScript";
      return false;
    }
    arguments_.push_back(converted);
  }
  return true;
}

bool SqlFunctions::SetResult(sqlite3_context* context, napi_value value, std::string* problem) {
  napi_valuetype type = napi_undefined;
  napi_typeof(env_, value, &type);
  switch (type) {
    case napi_undefined:
    case napi_null:
      sqlite3_result_null(context);
      return true;
    case napi_boolean: {
      bool boolean = false;
      napi_get_value_bool(env_, value, &boolean);
      sqlite3_result_int(context, boolean);
      return true;
    }
    case napi_number: {
      // As a client's parameter: a whole number is an INTEGER, and negative zero is not one.
      double number = 0;
      napi_get_value_double(env_, value, &number);
      if (std::trunc(number) == number && std::abs(number) <= kSafeIntegerMax && !(number == 0 && std::signbit(number))) {
        sqlite3_result_int64(context, static_cast<int64_t>(number));
      } else {
        sqlite3_result_double(context, number);
      }
      return true;
    }
    case napi_bigint: {
      int64_t integer = 0;
      bool is_whole = false;
      napi_get_value_bigint_int64(env_, value, &integer, &is_whole);
      if (!is_whole) {
        *problem = "it gave an integer beyond 64 bits";
        return false;
      }
      sqlite3_result_int64(context, integer);
      return true;
    }
    case napi_string: {
      size_t bytes = 0;
      napi_get_value_string_utf8(env_, value, nullptr, 0, &bytes);
      auto* text = static_cast<char*>(sqlite3_malloc64(bytes + 1));  // SQLite's from here on
      if (text == nullptr) {
        *problem = "out of memory";
        return false;
      }
      napi_get_value_string_utf8(env_, value, text, bytes + 1, &bytes);
      if (std::memchr(text, 0, bytes) != nullptr) {
        sqlite3_free(text);
        *problem = "it gave a text with NUL, which would be cut there; give a Uint8Array";
        return false;
      }
      sqlite3_result_text64(context, text, bytes, sqlite3_free, SQLITE_UTF8);
      return true;
    }
    default:
      break;
  }
  napi_typedarray_type array_type = napi_int8_array;
  size_t length = 0;
  void* data = nullptr;
  const napi_status status = napi_get_typedarray_info(env_, value, &array_type, &length, &data, nullptr, nullptr);
  if (status != napi_ok || array_type != napi_uint8_array) {
    *problem = "it gave something that SQL has no type for";
    return false;
  }
  sqlite3_result_blob64(context, length == 0 ? "" : data, length, SQLITE_TRANSIENT);
  return true;
}

// The text of the error that was thrown; nothing is pending afterwards. lib/node/sql-functions.ts throws nothing but errors:
// to make a text of anything else would be to run JavaScript that nothing limits.
std::string SqlFunctions::TakeException() {
  bool is_pending = false;
  napi_is_exception_pending(env_, &is_pending);
  napi_value exception = nullptr;
  if (!is_pending || napi_get_and_clear_last_exception(env_, &exception) != napi_ok) return "JavaScript has ended";
  napi_valuetype type = napi_undefined;
  napi_typeof(env_, exception, &type);
  return type == napi_object ? ToText(env_, Get(env_, exception, "message")) : "it threw something that is no error";
}
