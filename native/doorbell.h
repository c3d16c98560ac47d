// How any thread has the loop call a thread-safe function. Calling that takes a mutex which the loop takes, too, and wakes the
// loop while it is held: the loop then pushes a worker of low priority aside, and waits until that one runs again, for tens
// of milliseconds on a busy machine. libuv wakes it without a mutex. Does not know what the function does.
#pragma once

#include <node_api.h>

#include <cassert>

#if defined(DQLITE_HAVE_UV)
#include <uv.h>

// Made on the loop before `*function`: libuv looks at its handles in the order of their making, so the function is called in the
// turn that hears the bell, not in the next one. Destroyed there before the function is released, when nobody rings any more.
// Keeps no loop alive.
class Doorbell {
 public:
  Doorbell(napi_env env, napi_threadsafe_function* function) {
    uv_loop_t* loop = nullptr;
    napi_get_uv_event_loop(env, &loop);
    const int failed = uv_async_init(loop, async_, [](uv_async_t* rung) {
      napi_call_threadsafe_function(*static_cast<napi_threadsafe_function*>(rung->data), nullptr, napi_tsfn_nonblocking);
    });
    assert(failed == 0);  // only the first of a loop needs a descriptor
    async_->data = function;
    uv_unref(handle());
  }
  // An environment that ends runs its loop until `function` is closed, which comes after this.
  ~Doorbell() {
    uv_close(handle(), [](uv_handle_t* closed) { delete reinterpret_cast<uv_async_t*>(closed); });
  }
  Doorbell(const Doorbell&) = delete;
  Doorbell& operator=(const Doorbell&) = delete;

  void Ring() { uv_async_send(async_); }

 private:
  uv_handle_t* handle() { return reinterpret_cast<uv_handle_t*>(async_); }

  uv_async_t* const async_ = new uv_async_t;  // libuv's until it is closed
};

#else

class Doorbell {
 public:
  Doorbell(napi_env, napi_threadsafe_function* function) : function_(function) {}
  void Ring() { napi_call_threadsafe_function(*function_, nullptr, napi_tsfn_nonblocking); }

 private:
  const napi_threadsafe_function* const function_;
};

#endif
