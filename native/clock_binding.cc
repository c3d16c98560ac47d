// The clock of leader leases. Plain Node-API without a wrapper: it is read for every answer to a read.
#include <napi.h>

#include <cassert>

#include "bindings.h"
#include "boot_time.h"
#include "call.h"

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

void InitClock(Napi::Env, Napi::Object exports) { AddFunction(exports, "bootTimeMs", BootTime); }
