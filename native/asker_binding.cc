// Asks an answerer for a connection whose bytes JavaScript has: one with TLS, or within the process. lib/engine/asker.ts is the
// only caller. Knows neither requests nor who answers.
//
// Loop thread only. An Asker belongs to its JavaScript object; an answerer that owes it an answer is told when it goes.
#include <napi.h>

#include <cassert>
#include <cstring>
#include <memory>
#include <utility>

#include "answerer.h"
#include "bindings.h"
#include "call.h"

namespace {

struct Asker final : Answerer::Asker {
  Asker(napi_env env, napi_value on_answer) : on_answer(env, on_answer) {}
  ~Asker() {
    if (debtor != nullptr) debtor->Forget(this);
  }

  void Deliver(Answerer::Message message) override {
    debtor = nullptr;
    answer = message;
    on_answer.Ask(static_cast<double>(message.size));
  }

  const WeakFunction on_answer;
  std::shared_ptr<Answerer> debtor;
  Answerer::Message answer;  // the answerer's bytes, until the next call of anything but take()
};

// new Asker(onAnswer(bytes)). The caller keeps `onAnswer`.
napi_value NewAsker(const Call& call) {
  auto asker = std::make_unique<Asker>(call.env, call.Value(0));
  Wrap(call.env, call.self, &asker);
  return call.self;
}

// ask(answerer, type, schema, body) → bytes of the answer; 0: nothing has happened; -1: onAnswer follows
napi_value AskerAsk(const Call& call) {
  Asker* asker = call.Self<Asker>();
  assert(asker->debtor == nullptr);
  std::shared_ptr<Answerer> answerer = AnswererOf(call.env, call.Value(0));
  const Bytes body = call.GetBytes(3);
  const Answerer::Request request{static_cast<uint8_t>(call.Size(1)), static_cast<uint8_t>(call.Size(2)), {body.data, body.size}};
  const Answerer::Reply reply = answerer->Answer(request, asker);
  if (reply.when == Answerer::When::kLater) {
    asker->debtor = std::move(answerer);
    return call.FromInt(-1);
  }
  asker->answer = reply.message;
  return call.FromInt(static_cast<int>(reply.message.size));
}

// take(target): the answer whose size has just been told
napi_value AskerTake(const Call& call) {
  const Answerer::Message answer = std::exchange(call.Self<Asker>()->answer, {});
  const Bytes target = call.GetBytes(0);
  assert(target.size == answer.size);
  std::memcpy(target.data, answer.data, answer.size);
  return call.Undefined();
}

}  // namespace

void InitAsker(Napi::Env env, Napi::Object exports) {
  exports.Set("Asker", Napi::Value(env, DefineClass(env, "Asker", Export<NewAsker>, nullptr,
      {
          Method("ask", Export<AskerAsk>),
          Method("take", Export<AskerTake>),
      })));
}
