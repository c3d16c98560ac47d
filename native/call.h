// One call from JavaScript, as plain Node-API: what is called for each request is not worth a wrapper.
#pragma once

#include <napi.h>

#include <cassert>
#include <memory>
#include <new>
#include <string>
#include <vector>

struct Bytes {
  uint8_t* data;
  size_t size;
};

inline Bytes BytesOf(napi_env env, napi_value typed_array) {
  void* data = nullptr;
  size_t size = 0;
  napi_get_typedarray_info(env, typed_array, nullptr, &size, &data, nullptr, nullptr);
  return {static_cast<uint8_t*>(data), size};
}

// The thread of this environment is being ended: its JavaScript runs on for a moment, and gets no answers any more.
struct EnvironmentEnds {};

// What an object of ours stands for. Throws EnvironmentEnds; any other object is a mistake in our own JavaScript.
inline void* Unwrapped(napi_env env, napi_value object) {
  void* pointer = nullptr;
  const napi_status status = napi_unwrap(env, object, &pointer);
  if (status == napi_cannot_run_js) throw EnvironmentEnds{};
  assert(status == napi_ok);
  return pointer;
}

template <typename T>
void Delete(napi_env, void* object, void*) {
  delete static_cast<T*>(object);
}

// Gives `object` to `self`. That fails while the thread is being ended: then it stays with who has it.
template <typename T>
void Wrap(napi_env env, napi_value self, std::unique_ptr<T>* object) {
  if (napi_wrap(env, self, object->get(), Delete<T>, nullptr, nullptr) == napi_ok) object->release();
}

// A function of JavaScript's, which keeps it as long as it may be asked: what it knows leads back to the one that asks, and
// neither would ever be collected if C++ held it.
struct WeakFunction {
  WeakFunction(napi_env env, napi_value function) : env(env) { napi_create_reference(env, function, 0, &reference); }
  ~WeakFunction() { napi_delete_reference(env, reference); }
  WeakFunction(const WeakFunction&) = delete;
  WeakFunction& operator=(const WeakFunction&) = delete;

  // A number; 0: it is gone. A plain call: its microtasks wait for the end of whatever is under way.
  double Ask(double argument = 0) const {
    double answer = 0;
    napi_handle_scope scope = nullptr;
    napi_value function = nullptr, receiver = nullptr, value = nullptr, result = nullptr, error = nullptr;
    if (napi_open_handle_scope(env, &scope) != napi_ok) return 0;
    napi_get_undefined(env, &receiver);
    napi_create_double(env, argument, &value);
    napi_get_reference_value(env, reference, &function);
    if (function != nullptr) {
      const napi_status status = napi_call_function(env, receiver, function, 1, &value, &result);
      if (status == napi_ok) napi_get_value_double(env, result, &answer);
      // As in a callback of Node's own.
      if (status == napi_pending_exception && napi_get_and_clear_last_exception(env, &error) == napi_ok)
        napi_fatal_exception(env, error);
    }
    napi_close_handle_scope(env, scope);
    return answer;
  }

  const napi_env env;
  napi_ref reference = nullptr;
};

class Call {
 public:
  Call(napi_env env, napi_callback_info info) : env(env) {
    size_t count = kArgumentsMax;
    napi_get_cb_info(env, info, &count, arguments_, &self, &data);
  }

  template <typename T>
  T* Self() const {
    return Unwrap<T>(self);
  }
  template <typename T>
  T* Unwrap(napi_value value) const {
    return static_cast<T*>(Unwrapped(env, value));
  }
  napi_value Value(int i) const { return arguments_[i]; }
  template <typename T>
  T* Object(int i) const {
    return Unwrap<T>(arguments_[i]);
  }
  double Number(int i) const {
    double value = 0;
    napi_get_value_double(env, arguments_[i], &value);
    return value;
  }
  size_t Size(int i) const { return static_cast<size_t>(Number(i)); }
  bool Bool(int i) const {
    bool value = false;
    napi_get_value_bool(env, arguments_[i], &value);
    return value;
  }
  std::string Text(int i) const {
    size_t bytes = 0;
    napi_get_value_string_utf8(env, arguments_[i], nullptr, 0, &bytes);
    std::string text(bytes, '\0');
    napi_get_value_string_utf8(env, arguments_[i], text.data(), bytes + 1, &bytes);
    return text;
  }
  Bytes GetBytes(int i) const { return BytesOf(env, arguments_[i]); }
  // The name of a database: any bytes.
  std::string Key(int i) const {
    const Bytes bytes = GetBytes(i);
    return {reinterpret_cast<const char*>(bytes.data), bytes.size};
  }
  // Is there a NUL right behind the bytes, in the same buffer?
  bool IsTerminated(int i) const {
    void* data = nullptr;
    void* base = nullptr;
    size_t size = 0, offset = 0, all = 0;
    napi_value buffer = nullptr;
    napi_get_typedarray_info(env, arguments_[i], nullptr, &size, &data, &buffer, &offset);
    if (buffer == nullptr || napi_get_arraybuffer_info(env, buffer, &base, &all) != napi_ok) return false;
    return offset + size < all && static_cast<uint8_t*>(data)[size] == 0;
  }

  napi_value FromNumber(double value) const {
    napi_value result = nullptr;
    napi_create_double(env, value, &result);
    return result;
  }
  napi_value FromInt(int value) const {
    napi_value result = nullptr;
    napi_create_int32(env, value, &result);
    return result;
  }
  napi_value FromBool(bool value) const {
    napi_value result = nullptr;
    napi_get_boolean(env, value, &result);
    return result;
  }
  napi_value FromText(const std::string& text) const {
    napi_value result = nullptr;
    napi_create_string_utf8(env, text.data(), text.size(), &result);
    return result;
  }
  napi_value FromList(const std::vector<napi_value>& values) const {
    napi_value result = nullptr;
    napi_create_array_with_length(env, values.size(), &result);
    for (uint32_t i = 0; i < values.size(); i++) napi_set_element(env, result, i, values[i]);
    return result;
  }
  napi_value Undefined() const {
    napi_value result = nullptr;
    napi_get_undefined(env, &result);
    return result;
  }
  // undefined: fine, else the text of what is wrong.
  napi_value FromProblem(const char* problem) const { return problem == nullptr ? Undefined() : FromText(problem); }

  napi_env env;
  napi_value self = nullptr;
  void* data = nullptr;

 private:
  static constexpr size_t kArgumentsMax = 5;
  napi_value arguments_[kArgumentsMax] = {};
};

// A JavaScript function of a C++ one. Without memory for `new` the process ends, as for V8's own: the exception has left
// the VFS, or SQLite, in the middle of a change. Pages and what SQL takes are asked for in ways that may fail.
template <napi_value (*function)(const Call&)>
napi_value Export(napi_env env, napi_callback_info info) {
  try {
    return function(Call(env, info));
  } catch (const std::bad_alloc&) {
    napi_fatal_error("dqlite", NAPI_AUTO_LENGTH, "out of memory", NAPI_AUTO_LENGTH);
  } catch (const EnvironmentEnds&) {
    return nullptr;
  }
}

// `data` is that of its calls. Refused in a thread that is being ended; then Set throws, which ends the loading and not the process.
inline void AddFunction(Napi::Object object, const char* name, napi_callback callback, void* data = nullptr) {
  napi_value function = nullptr;
  napi_create_function(object.Env(), name, NAPI_AUTO_LENGTH, callback, data, &function);
  object.Set(name, Napi::Value(object.Env(), function));
}

inline napi_property_descriptor Method(const char* name, napi_callback function) {
  return {name, nullptr, function, nullptr, nullptr, nullptr, napi_default, nullptr};
}

inline napi_value DefineClass(napi_env env, const char* name, napi_callback constructor, void* data,
                       const std::vector<napi_property_descriptor>& methods) {
  napi_value result = nullptr;
  napi_define_class(env, name, NAPI_AUTO_LENGTH, constructor, data, methods.size(), methods.data(), &result);
  return result;
}
