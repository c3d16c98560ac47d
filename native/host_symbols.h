// Functions of Node and its libraries for which Node-API has no word. They are looked up by name in the process, so that one
// binary serves every version of Node; the name of one in C++ also says its parameters.
#pragma once

#include <dlfcn.h>

// nullptr: this process has none of that name.
template <typename Function>
Function* FindInHost(const char* symbol) {
  return reinterpret_cast<Function*>(dlsym(RTLD_DEFAULT, symbol));
}

// The v8::Isolate of this thread; nullptr where there is no V8.
inline void* CurrentIsolate() {
  const auto current = FindInHost<void*()>("_ZN2v87Isolate10GetCurrentEv");
  return current == nullptr ? nullptr : current();
}
