// What addon.cc calls. Only addon.cc and *_binding.cc know N-API.
#pragma once
#include <napi.h>

#include <memory>

class Answerer;

void InitAsker(Napi::Env env, Napi::Object exports);
void InitClock(Napi::Env env, Napi::Object exports);
void InitEngine(Napi::Env env, Napi::Object exports);
void InitFiles(Napi::Env env, Napi::Object exports);
void InitStorage(Napi::Env env, Napi::Object exports);
void InitSocket(Napi::Env env, Napi::Object exports);
void InitTls(Napi::Env env, Napi::Object exports);

// Of a Connection of the engine: its direct requests.
std::shared_ptr<Answerer> AnswererOf(napi_env env, napi_value connection);
