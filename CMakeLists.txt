# The only description of the native build: sources, flags, sanitizers, native tests.
#   dqlite       the addon, build/Release/dqlite.node (scripts/build-native.mjs; for other machines scripts/prebuild.mjs)
#   native_test  everything but the N-API border, without Node, under ASan and UBSan (-DDQLITE_NATIVE_TEST=ON)
#   native_fuzz  the same, fed with changed inputs (npm run fuzz)
cmake_minimum_required(VERSION 4.4)
project(dqlite C CXX)

# Elsewhere it would compile, and then misread messages, or write beyond 2 GiB to the wrong place.
if(NOT CMAKE_CXX_BYTE_ORDER STREQUAL "LITTLE_ENDIAN" OR NOT CMAKE_SIZEOF_VOID_P EQUAL 8)
  message(FATAL_ERROR "dqlite needs a little-endian processor with 64 bits")
endif()

if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_LESS 16)
  message(FATAL_ERROR "dqlite needs GCC 16 or newer, and ${CMAKE_CXX_COMPILER} is ${CMAKE_CXX_COMPILER_VERSION}: name another by CC and CXX")
endif()

set(CMAKE_C_STANDARD 23)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF) # there are none, and a file that is scanned is not compiled with the others
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(CMAKE_CXX_VISIBILITY_PRESET hidden)
set(CMAKE_C_VISIBILITY_PRESET hidden)
option(DQLITE_NATIVE_TEST "build native_test under sanitizers instead of the addon" OFF)
option(DQLITE_SANITIZE_ADDON "build the addon under sanitizers (npm run test:sanitized)" OFF)
option(DQLITE_CHECK_SQLITE "in those two: SQLite as well, with its own assertions" OFF)
option(DQLITE_WERROR "warnings are errors: for those who develop it, not for those who install it" OFF)
option(DQLITE_SMALL "a quarter smaller, for up to an eighth more time in SQLite: the package has four binaries" OFF)
set(DQLITE_SANITIZERS "address,undefined" CACHE STRING "for -fsanitize in those builds")
set(DQLITE_UV_INCLUDE "" CACHE STRING "folder of uv.h; empty: completions reach the loop by a thread-safe function")

if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE Release)
endif()
set(CMAKE_C_FLAGS_RELEASE "-O2")
set(CMAKE_CXX_FLAGS_RELEASE "-O2 -UNDEBUG") # asserts stay on, also with zig, which defines NDEBUG when it optimizes
set(WARNINGS -Wall -Wextra)
if(DQLITE_WERROR)
  list(APPEND WARNINGS -Werror)
endif()
if(DQLITE_SMALL)
  add_compile_options(-ffunction-sections -fdata-sections)
  add_link_options(LINKER:--gc-sections)
endif()
set(CMAKE_EXPORT_COMPILE_COMMANDS ON) # for test/mutants, which compiles one file in another version
# Most of a file's time goes to the standard templates, the same in each: so those of a target are compiled as one.
option(CMAKE_UNITY_BUILD "compile the files of a target together" ON)
set(CMAKE_UNITY_BUILD_BATCH_SIZE 0)
set(VENDOR ${CMAKE_SOURCE_DIR}/native/vendor)

add_library(vendor OBJECT
  native/sqlite/sqlite.c)
target_compile_definitions(vendor PRIVATE
  HAVE_LOCALTIME_R=1 # localtime() reads the environment each time, also on a worker, while a write to process.env may free it
  SQLITE_THREADSAFE=2
  SQLITE_DEFAULT_MEMSTATUS=0
  SQLITE_DEFAULT_FOREIGN_KEYS=1
  SQLITE_DEFAULT_CACHE_SIZE=-2000
  SQLITE_DEFAULT_SYNCHRONOUS=0 # what SQLite writes itself is temporary
  SQLITE_MAX_WORKER_THREADS=0 # PRAGMA threads: what those would take is counted for nobody (native/sql_memory.h)
  SQLITE_MAX_VARIABLE_NUMBER=250000 # as Debian's, and so C dqlite's
  SQLITE_USE_URI=0
  SQLITE_OMIT_DEPRECATED
  SQLITE_SOUNDEX
  SQLITE_ENABLE_FTS3
  SQLITE_ENABLE_FTS3_PARENTHESIS
  SQLITE_ENABLE_FTS5
  SQLITE_ENABLE_RTREE
  SQLITE_ENABLE_SNAPSHOT
  SQLITE_ENABLE_SESSION
  SQLITE_ENABLE_PREUPDATE_HOOK
  SQLITE_OMIT_SHARED_CACHE
  SQLITE_ENABLE_MATH_FUNCTIONS
  SQLITE_ENABLE_DBSTAT_VTAB
  SQLITE_ENABLE_COLUMN_METADATA
  SQLITE_ENABLE_STMTVTAB
  SQLITE_ENABLE_UPDATE_DELETE_LIMIT
  SQLITE_LIKE_DOESNT_MATCH_BLOBS)
target_compile_options(vendor PRIVATE -ffp-contract=off) # or arm64 would round bm25() otherwise than x64
target_compile_options(vendor PRIVATE $<$<BOOL:${DQLITE_SMALL}>:-Os>)
set_target_properties(vendor PROPERTIES UNITY_BUILD OFF)
target_include_directories(vendor PUBLIC ${VENDOR} ${VENDOR}/lz4)
set(LZ4_SOURCES ${VENDOR}/lz4/lz4.c ${VENDOR}/lz4/lz4hc.c ${VENDOR}/lz4/lz4frame.c ${VENDOR}/lz4/xxhash.c)
set_source_files_properties(${LZ4_SOURCES} PROPERTIES COMPILE_DEFINITIONS XXH_NAMESPACE=LZ4_)
# SQLite's header shows its optional functions only to those who ask.
set(SQLITE_API_OPTIONS SQLITE_ENABLE_SNAPSHOT)

# Everything that does not know N-API. Files are listed by room; a new file is a new line here.
add_library(core OBJECT
  native/page_store.cc
  native/page_caches.cc
  native/page_file.cc
  native/checksum.cc
  native/vfs.cc
  native/vfs_commands.cc
  native/vfs_checkpoint.cc
  native/vfs_files.cc
  native/image.cc
  native/sql_memory.cc
  native/sqlite_vfs.cc
  native/tuple.cc
  native/statement_costs.cc
  native/connection.cc
  native/statement.cc
  native/extensions.cc
  native/direct_requests.cc
  native/direct_writes.cc
  native/shared_connections.cc
  native/admission.cc
  native/worker_pool.cc
  native/crc32.cc
  native/log_writer.cc
  native/snapshot_frame.cc
  native/tls_screen.cc
  ${LZ4_SOURCES})
target_include_directories(core PUBLIC native ${VENDOR} ${VENDOR}/lz4)
target_compile_definitions(core PUBLIC ${SQLITE_API_OPTIONS})
target_compile_options(core PRIVATE "$<$<COMPILE_LANGUAGE:CXX>:${WARNINGS}>")
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
  # gcc would copy a page with `rep movs`, which is slow on AMD's processors unless both ends are aligned alike.
  target_compile_options(core PRIVATE $<$<COMPILE_LANGUAGE:CXX>:-mstringop-strategy=libcall>)
endif()

find_package(Threads REQUIRED)

# Not optimized: compiling would take twice as long, and that is more than the tests gain.
set(SANITIZE -g -fsanitize=${DQLITE_SANITIZERS} -fno-sanitize-recover=all -fno-omit-frame-pointer)
if(DQLITE_SANITIZERS STREQUAL "thread")
  list(APPEND SANITIZE -Wno-tsan) # it does not know the fence between the headers of the wal-index
endif()
if(DQLITE_CHECK_SQLITE)
  # What is freed in a lookaside pool is not freed to a sanitizer. Some optimization, or tests run into their limits of time.
  target_compile_definitions(vendor PRIVATE SQLITE_DEBUG SQLITE_DEFAULT_LOOKASIDE=0,0)
  target_compile_options(vendor PRIVATE ${SANITIZE} -Og -g1)
endif()

if(DQLITE_NATIVE_TEST)
  # The code tells which of its edges are reached. clang would have libFuzzer; gcc has this.
  target_compile_options(core PRIVATE ${SANITIZE} -fsanitize-coverage=trace-pc)
  # Each test file registers its tests with native_test.cc's main.
  add_executable(native_test
    native/native_test.cc
    native/test_vfs_replication.cc
    native/test_vfs_commands.cc
    native/test_vfs_readers.cc
    native/test_image.cc
    native/test_checksum.cc
    native/test_page_store.cc
    native/test_page_caches.cc
    native/test_page_file.cc
    native/test_tuple.cc
    native/test_statement.cc
    native/test_budget.cc
    native/test_large_schema.cc
    native/test_extensions.cc
    native/test_direct_requests.cc
    native/test_memory.cc
    native/test_inner_statements.cc
    native/test_statement_costs.cc
    native/test_admission.cc
    native/test_worker_pool.cc
    native/test_storage.cc
    native/test_support.cc)
  add_library(test_extension MODULE native/test_extension.c)
  set_target_properties(test_extension PROPERTIES C_VISIBILITY_PRESET default) # as most are built
  target_include_directories(test_extension PRIVATE ${VENDOR})
  add_dependencies(native_test test_extension)
  target_compile_definitions(native_test PRIVATE TEST_EXTENSION="$<TARGET_FILE:test_extension>")

  add_executable(native_fuzz
    native/fuzz.cc
    native/fuzz_targets.cc
    native/test_support.cc)
  foreach(program native_test native_fuzz)
    target_compile_options(${program} PRIVATE ${SANITIZE} ${WARNINGS})
    target_link_options(${program} PRIVATE ${SANITIZE})
    target_link_libraries(${program} PRIVATE core vendor Threads::Threads ${CMAKE_DL_LIBS} m)
  endforeach()
else()
  # A target of their own, or make would begin with them only when SQLite is done.
  add_library(bindings OBJECT
    native/addon.cc
    native/asker_binding.cc
    native/clock_binding.cc
    native/core_binding.cc
    native/engine_binding.cc
    native/file_binding.cc
    native/function_binding.cc
    native/call_limit.cc
    native/socket_binding.cc
    native/storage_binding.cc
    native/tls_binding.cc)
  add_library(dqlite SHARED)
  if(NOT CMAKE_LIBRARY_OUTPUT_DIRECTORY)
    set(CMAKE_LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/Release) # where node-gyp-build looks
  endif()
  set_target_properties(dqlite PROPERTIES PREFIX "" SUFFIX ".node"
    LIBRARY_OUTPUT_DIRECTORY ${CMAKE_LIBRARY_OUTPUT_DIRECTORY})
  target_include_directories(bindings PRIVATE $<TARGET_PROPERTY:core,INTERFACE_INCLUDE_DIRECTORIES>)
  # Node-API's own headers, pinned, so that no build needs Node's; uv.h alone comes from those, where there are any.
  target_include_directories(bindings SYSTEM PRIVATE ${VENDOR}/node-api ${VENDOR}/node-addon-api ${DQLITE_UV_INCLUDE})
  target_compile_definitions(bindings PRIVATE ${SQLITE_API_OPTIONS} NAPI_VERSION=10 NODE_ADDON_API_DISABLE_DEPRECATED
    NODE_API_SWALLOW_UNTHROWABLE_EXCEPTIONS) # a worker being ended must not abort the process
  if(DQLITE_UV_INCLUDE)
    target_compile_definitions(bindings PRIVATE DQLITE_HAVE_UV)
  endif()
  target_compile_options(bindings PRIVATE ${WARNINGS})
  # Node unloads an addon with the last Worker that has used it. Linked by zig it would leave its static destructors with
  # libc, which calls them at exit.
  target_link_options(dqlite PRIVATE LINKER:-z,nodelete)
  # Compilers export operator new, what they make of the standard templates, and LZ4. The process has some of them too: ours are meant.
  file(CONFIGURE OUTPUT exports.map CONTENT "{ global: napi_register_module_v1; node_api_module_get_api_version_v1; local: *; };\n")
  target_link_options(dqlite PRIVATE LINKER:--version-script=exports.map)
  # The C++ runtime goes into the binary where the compiler has it as an archive: what is left to find on another
  # machine is libc.
  include(CheckSourceCompiles)
  set(STATIC_RUNTIME -static-libstdc++ -static-libgcc)
  set(CMAKE_REQUIRED_LINK_OPTIONS ${STATIC_RUNTIME})
  check_source_compiles(CXX "#include <string>\nint main() { return std::string(\"x\").empty(); }" HAVE_STATIC_RUNTIME)
  if(DQLITE_SANITIZE_ADDON)
    target_compile_options(core PRIVATE ${SANITIZE})
    target_compile_options(bindings PRIVATE ${SANITIZE})
    target_link_options(dqlite PRIVATE ${SANITIZE})
  elseif(HAVE_STATIC_RUNTIME AND CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
    target_link_options(dqlite PRIVATE ${STATIC_RUNTIME})
  endif()
  target_link_libraries(dqlite PRIVATE bindings core vendor Threads::Threads ${CMAKE_DL_LIBS} m)
endif()
