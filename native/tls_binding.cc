// Bounds what OpenSSL does with the certificates that a stranger shows. lib/network/tls-limits.ts is the only caller.
//
// Node tells OpenSSL to go on after each fault of a chain, and asks for the verdict at the end. So every signature and name
// constraint of a chain that leads to no authority of ours is checked all the same: a second of the loop, if its maker wants.
// Messages that are dear merely to read are spoilt before OpenSSL does (tls_screen.h).
// Keeps nothing; a context belongs to Node, and is used on the thread of its loop.
#include <napi.h>

#include <algorithm>
#include <span>
#include <string>

#include "bindings.h"
#include "call.h"
#include "host_symbols.h"
#include "tls_screen.h"

namespace {

// OpenSSL's types are opaque, and these numbers are of its ABI.
struct SslContext;
struct Verification;  // X509_STORE_CTX
constexpr int kOpensslVersionString = 6, kSetMaxCertList = 51, kVerified = 0, kUnspecifiedFault = 1;
constexpr int kHandshakeRecord = 22, kTls13 = 0x0304;
constexpr uint64_t kTakeNoCompressedCertificates = uint64_t{1} << 33;

struct Openssl {
  template <typename Function>
  Function* Find(const char* symbol) {
    Function* const found = FindInHost<Function>(symbol);
    is_whole &= found != nullptr;
    return found;
  }

  using Verify = int(Verification*, void*);
  using OnCertificate = int(int, Verification*);
  using OnMessage = void(int, int, int, const void*, size_t, void*, void*);

  bool is_whole = true;
  const char* (*version)(int) = Find<const char*(int)>("OpenSSL_version");
  long (*control)(SslContext*, int, long, void*) = Find<long(SslContext*, int, long, void*)>("SSL_CTX_ctrl");
  uint64_t (*add_options)(SslContext*, uint64_t) = Find<uint64_t(SslContext*, uint64_t)>("SSL_CTX_set_options");
  void (*verify_by)(SslContext*, Verify*, void*) = Find<void(SslContext*, Verify*, void*)>("SSL_CTX_set_cert_verify_callback");
  void (*show_to)(SslContext*, OnMessage*) = Find<void(SslContext*, OnMessage*)>("SSL_CTX_set_msg_callback");
  void (*ask)(Verification*, OnCertificate*) = Find<void(Verification*, OnCertificate*)>("X509_STORE_CTX_set_verify_cb");
  int (*verify)(Verification*) = Find<int(Verification*)>("X509_verify_cert");
  int (*fault)(Verification*) = Find<int(Verification*)>("X509_STORE_CTX_get_error");
  void (*set_fault)(Verification*, int) = Find<void(Verification*, int)>("X509_STORE_CTX_set_error");
  // Isolate::GetCurrentContext and node::crypto::GetSSLCtx. A v8::Local is passed as a napi_value is.
  napi_value (*current_context)(void*) = Find<napi_value(void*)>("_ZN2v87Isolate17GetCurrentContextEv");
  SslContext* (*context_of)(napi_value, napi_value) =
      Find<SslContext*(napi_value, napi_value)>("_ZN4node6crypto9GetSSLCtxEN2v85LocalINS1_7ContextEEENS2_INS1_5ValueEEE");
};

const Openssl& HostOpenssl() {
  static const Openssl openssl;
  return openssl;
}

// The handshake goes on either way, as Node has it: the fault that stays in `verification` is the verdict.
int VerifyToFirstFault(Verification* verification, void*) {
  const Openssl& openssl = HostOpenssl();
  openssl.ask(verification, [](int is_sound, Verification*) { return is_sound; });
  if (openssl.verify(verification) <= 0 && openssl.fault(verification) == kVerified)
    openssl.set_fault(verification, kUnspecifiedFault);
  return 1;
}

// Nothing else is called between the arrival of a message and its decoding, and this has no way to refuse. The bytes are those that
// OpenSSL is about to read: zeros end the handshake with an alert.
void Screen(int is_written, int version, int record_type, const void* bytes, size_t size, void*, void*) {
  if (is_written != 0 || record_type != kHandshakeRecord || size <= tls_screen::kHeaderBytes) return;
  const std::span message(static_cast<uint8_t*>(const_cast<void*>(bytes)), size);
  if (!tls_screen::IsCheapToRead(message, version == kTls13)) std::ranges::fill(message.subspan(tls_screen::kHeaderBytes), 0);
}

// limitVerification(secureContext, chainBytesMax, opensslVersion): nothing, where the host does not let us
napi_value LimitVerification(const Call& call) {
  const Openssl& openssl = HostOpenssl();
  // A host with another TLS library may have loaded the system's OpenSSL beside it.
  if (!openssl.is_whole || !call.Text(2).starts_with(openssl.version(kOpensslVersionString))) return nullptr;
  SslContext* const context = openssl.context_of(openssl.current_context(CurrentIsolate()), call.Value(0));
  if (context == nullptr) return nullptr;
  openssl.verify_by(context, VerifyToFirstFault, nullptr);
  openssl.show_to(context, Screen);
  openssl.add_options(context, kTakeNoCompressedCertificates);  // which Screen cannot read: so no honest peer sends them
  openssl.control(context, kSetMaxCertList, static_cast<long>(call.Size(1)), nullptr);
  return nullptr;
}

}  // namespace

void InitTls(Napi::Env, Napi::Object exports) { AddFunction(exports, "limitVerification", Export<LimitVerification>); }
