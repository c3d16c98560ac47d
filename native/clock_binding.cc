// The clock of leader leases. Plain Node-API without a wrapper: it is read for every answer to a read.
#include <napi.h>

#include <cassert>

#include "bindings.h"
#include "boot_time.h"

namespace {

// bootTimeMs(): number
napi_value BootTime(napi_env env, napi_callback_info) {
  napi_value result;
  const napi_status status = napi_create_double(env, BootTimeMs(), &result);
  assert(status == napi_ok);
  (void)status;
  return result;
}

}  // namespace

void InitClock(Napi::Env env, Napi::Object exports) {
  // Refused in a thread that is being ended; then Set throws, which ends the loading and not the process.
  napi_value function = nullptr;
  napi_create_function(env, "bootTimeMs", NAPI_AUTO_LENGTH, BootTime, nullptr, &function);
  exports.Set("bootTimeMs", Napi::Value(env, function));
}
