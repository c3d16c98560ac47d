// The engine's border with JavaScript: converts arguments and keeps lifetimes. Workers' jobs are in core_binding.h.
// lib/engine/ is the only caller and checks every argument's range; values of SQL never cross.
//
// Ownership: each JavaScript object holds one of the shared pointers below, so any order of garbage collection is fine.
//   Engine → EngineCore → Vfs      Connection → engine::Connection → Vfs, Slot      Statement → engine::Statement → …
#include <napi.h>
#include <sys/mman.h>

#include <algorithm>
#include <cassert>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "bindings.h"
#include "call.h"
#include "connection.h"
#include "core_binding.h"
#include "direct_requests.h"
#include "direct_writes.h"
#include "image.h"
#include "page_file.h"
#include "shared_connections.h"
#include "sqlite_vfs.h"
#include "tuple.h"

// The classes that only C++ instantiates, of one environment.
struct Environment {
  explicit Environment(napi_env env) : env(env) {}
  ~Environment() {
    for (napi_ref reference : {database, connection, statement, image, restore}) napi_delete_reference(env, reference);
  }
  const napi_env env;
  napi_ref database = nullptr, connection = nullptr, statement = nullptr, image = nullptr, restore = nullptr;
};

namespace {

using engine::Outcome;

// ------------------------------------------------------------------------------------------------- objects

// Keeps a value of JavaScript's alive. Loop thread.
struct Reference {
  Reference(napi_env env, napi_value of) : env(env) { napi_create_reference(env, of, 1, &value); }
  ~Reference() { napi_delete_reference(env, value); }
  Reference(const Reference&) = delete;
  Reference& operator=(const Reference&) = delete;
  const napi_env env;
  napi_ref value = nullptr;
};

struct EngineObject {
  std::shared_ptr<EngineCore> core;
};
struct DatabaseObject {
  std::shared_ptr<EngineCore> core;
  std::shared_ptr<vfs::Slot> slot;
  std::shared_ptr<engine::SharedConnections> shared;  // nullptr: each client has its own only
  std::shared_ptr<engine::DirectWrites> writes;
  vfs::Database* operator->() const { return slot->database.get(); }
};
struct ConnectionObject {
  std::shared_ptr<EngineCore> core;
  std::shared_ptr<engine::Connection> connection;
  std::shared_ptr<engine::DirectRequests> direct_requests;
  size_t tail = 0;
  std::shared_ptr<tuple::Buffer> given_rows = nullptr;  // while they count as the memory of SQL
};
struct StatementObject {
  std::shared_ptr<EngineCore> core;
  std::shared_ptr<engine::Statement> statement;
};
struct ImageObject {
  std::shared_ptr<EngineCore> core;
  vfs::Image image;
};
struct RestoreObject {
  vfs::Restore restore;
};

// An outcome for JavaScript: with 8 if an explicit transaction is open now.
int Encode(const engine::Statement& statement, Outcome outcome) {
  return static_cast<int>(outcome) | (statement.connection()->in_transaction() ? 8 : 0);
}

// A new JavaScript object of the class, which owns `object`.
template <typename T>
napi_value NewObject(napi_env env, napi_ref constructor, std::unique_ptr<T> object) {
  napi_value function = nullptr, external = nullptr, result = nullptr;
  napi_get_reference_value(env, constructor, &function);
  napi_create_external(env, &object, nullptr, nullptr, &external);
  return napi_new_instance(env, function, 1, &external, &result) == napi_ok ? result : nullptr;
}

// The constructors of classes that only C++ instantiates: the argument is NewObject's `object`.
template <typename T>
napi_value Adopt(napi_env env, napi_callback_info info) {
  napi_value argument = nullptr, self = nullptr;
  size_t count = 1;
  void* object = nullptr;
  napi_get_cb_info(env, info, &count, &argument, &self, nullptr);
  if (napi_get_value_external(env, argument, &object) != napi_ok) {
    napi_throw_type_error(env, nullptr, "not a public constructor");
    return nullptr;
  }
  Wrap(env, self, static_cast<std::unique_ptr<T>*>(object));
  return self;
}

// ------------------------------------------------------------------------------------------------- Engine

// new Engine(workerThreadsMax, statementBudgetMs, transactionBytesMax, sqlMemoryBytesMax, processors)
napi_value NewEngine(const Call& call) {
  vfs::Options options;
  options.command_bytes_max = static_cast<uint64_t>(call.Number(2));
  options.sql_memory_bytes_max = static_cast<int64_t>(call.Number(3));
  auto object = std::make_unique<EngineObject>();
  object->core = std::make_shared<EngineCore>(call.env, static_cast<Environment*>(call.data), options, call.Size(0),
                                              call.Size(4), static_cast<int>(call.Number(1)));
  Wrap(call.env, call.self, &object);
  return call.self;
}

// database(name, isReplicated) → Database, or undefined for a name that no database can have. One that others have
// replicated may have any name; only connections care, and are not made.
napi_value EngineDatabase(const Call& call) {
  const std::shared_ptr<EngineCore>& core = call.Self<EngineObject>()->core;
  const std::string name = call.Key(0);
  if (!call.Bool(1) && !vfs::Vfs::IsName(name)) return call.Undefined();
  std::shared_ptr<vfs::Slot> slot = core->vfs->Open(name);
  std::shared_ptr<engine::SharedConnections> shared;
  // What the application brings to SQL may remember its connection.
  if (!core->extends_sql()) {
    shared = std::make_shared<engine::SharedConnections>(
        [vfs = core->vfs, slot, budget_ms = core->budget_ms, turn = core->SharedLoopTurn(), costs = core->costs,
         page_caches = core->page_caches] {
          engine::Error error;
          auto connection = engine::Connection::Open(vfs, slot, budget_ms, &error);
          if (connection == nullptr) return connection;
          connection->set_loop_turn(turn);
          connection->set_costs(costs);
          connection->set_page_caches(page_caches);
          return connection;
        },
        core->schema_pool);
  }
  auto writes = std::make_shared<engine::DirectWrites>(core->permit->now_ms);
  auto object = std::make_unique<DatabaseObject>(DatabaseObject{core, std::move(slot), std::move(shared), std::move(writes)});
  return NewObject(call.env, core->environment->database, std::move(object));
}

// drop(name) → false: connections are open
napi_value EngineDrop(const Call& call) {
  EngineCore* core = call.Self<EngineObject>()->core.get();
  const std::string name = call.Key(0);
  const std::shared_ptr<vfs::Slot> slot = core->vfs->Find(name);
  if (!core->vfs->Drop(name)) return call.FromBool(false);
  if (slot == nullptr) return call.FromBool(true);
  try {
    // JavaScript's object may live on for a while.
    core->Discard(std::exchange(slot->database, std::make_shared<vfs::Database>(name, core->vfs->options())));
  } catch (const std::bad_alloc&) {
    // The pages go with that object, then. A node that closes for lack of memory has yet to say so.
  }
  return call.FromBool(true);
}

// whenFreed() → promise: of what was dropped so far
napi_value EngineWhenFreed(const Call& call) { return call.Self<EngineObject>()->core->WhenDiscarded(); }

napi_value EngineTrim(const Call& call) {
  call.Self<EngineObject>()->core->Trim();
  return call.Undefined();
}

// openPageFile(dir, memoryBytesMax, hasWriter) → 0, or -errno. Once, before the first database; the six below come after it.
napi_value EngineOpenPageFile(const Call& call) {
  const int descriptor = vfs::PageFile::CreateIn(call.Text(0));
  if (descriptor < 0) return call.FromInt(descriptor);
  EngineCore& core = *call.Self<EngineObject>()->core;
  core.vfs->set_page_file(
      std::make_shared<vfs::PageFile>(descriptor, static_cast<uint64_t>(call.Number(1)), call.Bool(2) ? core.PageWriter() : nullptr));
  return call.FromInt(0);
}
vfs::PageFile& PageFileOf(const Call& call) {
  vfs::PageFile* file = call.Self<EngineObject>()->core->vfs->options().page_file.get();
  assert(file != nullptr);
  return *file;
}
napi_value EnginePausePageFile(const Call& call) {
  PageFileOf(call).set_paused(call.Bool(0));
  return call.Undefined();
}
// pageFileState() → [text, errno or 0]: how it has failed; else whether it lacks room
napi_value EnginePageFileState(const Call& call) {
  const auto& file = PageFileOf(call);
  const std::string failure = file.failure();
  if (failure.empty()) return call.FromBool(file.lacks_room());
  return call.FromList({call.FromText(failure), call.FromNumber(file.failure_errno())});
}
// findPageRoom() → promise; pageFileState tells what came of it
napi_value EngineFindPageRoom(const Call& call) {
  const auto find = [file = PageFileOf(call).shared_from_this()] { file->FindRoom(); };
  return call.Self<EngineObject>()->core->RunOnWorker({nullptr, find, [] { return 0; }}, EngineCore::Kind::kPaging);
}
napi_value EngineExcessBytes(const Call& call) { return call.FromNumber(static_cast<double>(PageFileOf(call).ExcessBytes())); }
napi_value EngineQueuedPageBytes(const Call& call) { return call.FromNumber(static_cast<double>(PageFileOf(call).QueuedBytes())); }
napi_value EngineWhenPagesWritten(const Call& call) { return call.Self<EngineObject>()->core->WhenPagesWritten(); }

// addExtension(path, entryPoint) → undefined, or what is wrong
napi_value EngineAddExtension(const Call& call) {
  const std::string problem = call.Self<EngineObject>()->core->extensions.Add(call.Text(0), call.Text(1));
  return problem.empty() ? call.Undefined() : call.FromText(problem);
}

// addFunctions(definitions, later, callMsMax), once: `later` has serveCalls called in the loop's next turn
napi_value EngineAddFunctions(const Call& call) {
  call.Self<EngineObject>()->core->AddFunctions(call.Value(0), call.Value(1), static_cast<int>(call.Number(2)));
  return call.Undefined();
}
napi_value EngineServeCalls(const Call& call) {
  EngineCore* core = call.Self<EngineObject>()->core.get();
  if (!core->is_stopped()) core->functions->Serve();
  return call.Undefined();
}
napi_value EngineLiftCallLimit(const Call& call) {
  const EngineCore* core = call.Self<EngineObject>()->core.get();
  if (core->functions != nullptr) core->functions->LiftLimit();
  return call.Undefined();
}
napi_value EngineIsCalling(const Call& call) {
  const EngineCore* core = call.Self<EngineObject>()->core.get();
  return call.FromBool(core->functions != nullptr && core->functions->is_calling());
}

// setClock(nowMs): that of leases, before the first database. The caller keeps `nowMs`.
napi_value EngineSetClock(const Call& call) {
  auto clock = std::make_shared<WeakFunction>(call.env, call.Value(0));
  call.Self<EngineObject>()->core->permit->now_ms = [clock] { return clock->Ask(); };
  return call.Undefined();
}
// permitReads(untilMs): until then, on the clock of leases, answers that show state may leave without JavaScript
napi_value EnginePermitReads(const Call& call) {
  call.Self<EngineObject>()->core->permit->until_ms = call.Number(0);
  return call.Undefined();
}
// directRequests() → how many requests were answered so
napi_value EngineDirectRequests(const Call& call) {
  return call.FromNumber(static_cast<double>(call.Self<EngineObject>()->core->permit->answered));
}

// heaviestStatements(count) → for each [shape, database, sql, runs, failures, scannedRows, totalMs, longestMs]
napi_value EngineHeaviestStatements(const Call& call) {
  const auto count = [&call](uint64_t value) { return call.FromNumber(static_cast<double>(value)); };
  const auto ms = [&call](std::chrono::duration<double, std::milli> time) { return call.FromNumber(time.count()); };
  std::vector<napi_value> all;
  for (const auto* cost : call.Self<EngineObject>()->core->costs->Heaviest(call.Size(0))) {
    all.push_back(call.FromList({call.FromText(std::to_string(cost->shape)), call.FromText(cost->database), call.FromText(cost->sql),
                                 count(cost->runs), count(cost->failures), count(cost->scanned_rows), ms(cost->total), ms(cost->longest)}));
  }
  return call.FromList(all);
}

// stop(): joins the workers; nothing may be running any more
napi_value EngineStop(const Call& call) {
  call.Self<EngineObject>()->core->Stop();
  return call.Undefined();
}

// ------------------------------------------------------------------------------------------------- Database

DatabaseObject& DatabaseOf(const Call& call) { return *call.Self<DatabaseObject>(); }

// connect() → Connection, or [code, message]
napi_value DatabaseConnect(const Call& call) {
  const DatabaseObject& database = DatabaseOf(call);
  engine::Error error;
  const EngineCore* core = database.core.get();
  auto connection = engine::Connection::Open(core->vfs, database.slot, core->budget_ms, &error,
                                             [core](sqlite3* db, engine::Connection* self) { return core->Install(db, self); });
  if (connection == nullptr) {
    napi_value pair = nullptr;
    napi_create_array_with_length(call.env, 2, &pair);
    napi_set_element(call.env, pair, 0, call.FromInt(error.code));
    napi_set_element(call.env, pair, 1, call.FromText(error.message));
    return pair;
  }
  connection->set_loop_turn(database.core->SharedLoopTurn());
  connection->set_costs(core->costs);
  connection->set_page_caches(core->page_caches);
  auto requests =
      std::make_shared<engine::DirectRequests>(connection, database.shared, database.writes, database.core->permit);
  auto object = std::make_unique<ConnectionObject>(
      ConnectionObject{database.core, std::move(connection), std::move(requests)});
  return NewObject(call.env, database.core->environment->connection, std::move(object));
}

// serveWrites(turn): see DirectWrites::Turn; until endSharing(). The caller keeps `turn`.
napi_value DatabaseServeWrites(const Call& call) {
  auto turn = std::make_shared<WeakFunction>(call.env, call.Value(0));
  DatabaseOf(call).writes->set_turn([turn] { return static_cast<uint64_t>(turn->Ask()); });
  return call.Undefined();
}
// runWrite() → as announceCaptured(), of the write that `turn` was asked for
napi_value DatabaseRunWrite(const Call& call) {
  return call.FromNumber(static_cast<double>(DatabaseOf(call).writes->Run()));
}
// releaseWrites(index, slowMs) → undefined, or [sql, ms, …] of those that have waited so long
napi_value DatabaseReleaseWrites(const Call& call) {
  const auto slow = DatabaseOf(call).writes->Release(static_cast<uint64_t>(call.Number(0)), call.Number(1));
  if (slow.empty()) return call.Undefined();
  napi_value list = nullptr;
  napi_create_array(call.env, &list);
  uint32_t length = 0;
  for (const auto& [sql, duration_ms] : slow) {
    napi_set_element(call.env, list, length++, call.FromText(sql));
    napi_set_element(call.env, list, length++, call.FromNumber(duration_ms));
  }
  return list;
}
// failWrites(message): the answer to all that wait, when they are released
napi_value DatabaseFailWrites(const Call& call) {
  const Bytes message = call.GetBytes(0);
  DatabaseOf(call).writes->Fail({message.data, message.size});
  return call.Undefined();
}
// endSharing(): the connections of all clients are closed
napi_value DatabaseEndSharing(const Call& call) {
  const DatabaseObject& database = DatabaseOf(call);
  if (database.shared != nullptr) database.core->Discard(database.shared->Close());
  database.writes->set_turn(nullptr);
  return call.Undefined();
}

napi_value DatabaseSpeculative(const Call& call) {
  return call.FromNumber(static_cast<double>(DatabaseOf(call)->speculative()));
}
napi_value DatabaseHasUnannounced(const Call& call) { return call.FromBool(DatabaseOf(call)->HasUnannounced()); }
napi_value DatabaseFrames(const Call& call) { return call.FromNumber(DatabaseOf(call)->frames()); }
napi_value DatabasePages(const Call& call) { return call.FromNumber(DatabaseOf(call)->pages()); }
// checksum() → a number of 48 bits, or undefined
napi_value DatabaseChecksum(const Call& call) {
  const std::optional<uint64_t> checksum = DatabaseOf(call)->checksum();
  return checksum ? call.FromNumber(static_cast<double>(*checksum)) : call.Undefined();
}
napi_value DatabaseIsDeleted(const Call& call) { return call.FromBool(DatabaseOf(call)->is_deleted()); }
// checkpoint(framesMax) → vfs::Progress
napi_value DatabaseCheckpoint(const Call& call) {
  if (DatabaseOf(call).shared != nullptr) DatabaseOf(call).shared->LetGo();
  return call.FromInt(static_cast<int>(DatabaseOf(call)->CheckpointPart(static_cast<uint32_t>(call.Number(0)))));
}
// freeUnused(imagesMax) → how many are left
napi_value DatabaseFreeUnused(const Call& call) {
  return call.FromNumber(static_cast<double>(DatabaseOf(call)->FreeUnused(call.Size(0))));
}
// trim(imagesMax, imagesKept) → there were more
napi_value DatabaseTrim(const Call& call) { return call.FromBool(DatabaseOf(call)->Trim(call.Size(0), call.Size(1))); }
napi_value DatabasePagesForReaders(const Call& call) { return call.FromNumber(DatabaseOf(call)->PagesForReaders()); }
napi_value DatabaseLivePages(const Call& call) {
  return call.FromNumber(static_cast<double>(DatabaseOf(call)->LivePages()));
}
napi_value DatabasePagesOnDisk(const Call& call) {
  return call.FromNumber(static_cast<double>(DatabaseOf(call)->PagesOnDisk()));
}
napi_value DatabaseFramesToPageOut(const Call& call) { return call.FromNumber(DatabaseOf(call)->FramesToPageOut()); }

// publish(count): the oldest `count` captured transactions → false: there are not so many
napi_value DatabasePublish(const Call& call) {
  return call.FromBool(DatabaseOf(call)->Publish(call.Size(0)));
}
napi_value DatabaseDrop(const Call& call) { return call.FromBool(DatabaseOf(call)->DropSpeculative()); }

// While a large block is unmapped no other thread can map or unmap any memory, as malloc does: so it is emptied first, in steps.
void GiveBackPages(uint8_t* data, size_t size) {
  constexpr uintptr_t kStepBytes = 1 << 20;
  const auto begin = reinterpret_cast<uintptr_t>(data);
  for (uintptr_t at = begin + -begin % kStepBytes; at + kStepBytes <= begin + size; at += kStepBytes)
    madvise(reinterpret_cast<void*>(at), kStepBytes, MADV_DONTNEED);  // refused: they go with the block
}

// A Buffer that owns memory of ours. A worker gives a large one back: 10 ms for 80 MB.
napi_value OwningBuffer(const std::shared_ptr<EngineCore>& core, std::shared_ptr<void> memory, uint8_t* data, size_t size) {
  constexpr size_t kInlineFreeBytesMax = 4 << 20;
  struct Owner {
    std::shared_ptr<void> memory;
    std::weak_ptr<EngineCore> discarder;
  };
  const bool is_large = size > kInlineFreeBytesMax;
  if (is_large) memory = std::shared_ptr<uint8_t>(data, [block = std::move(memory), size](uint8_t* own) { GiveBackPages(own, size); });
  auto owner = std::make_unique<Owner>(Owner{std::move(memory), is_large ? core : nullptr});
  const auto release = [](napi_env, void*, void* hint) {
    const std::unique_ptr<Owner> last(static_cast<Owner*>(hint));
    if (const auto discarder = last->discarder.lock()) discarder->Discard(std::move(last->memory));
  };
  napi_value result = nullptr;
  if (napi_create_external_buffer(core->env, size, data, release, owner.get(), &result) != napi_ok) return nullptr;
  owner.release();
  return result;
}

// announceCaptured() → bytes of the next transaction's command at most; 0: none; negative: it shares its command with none
napi_value DatabaseAnnounceCaptured(const Call& call) {
  return call.FromNumber(static_cast<double>(DatabaseOf(call)->AnnounceCaptured()));
}

// takeCaptured(target, offset, count) → bytes written; 0: not so many are captured; negative: it needs so many bytes, call
// again; a Buffer: a large command of one transaction, in memory of its own
napi_value DatabaseTakeCaptured(const Call& call) {
  DatabaseObject& database = DatabaseOf(call);
  const size_t count = call.Size(2);
  if (count == 1) {
    auto encoded = std::make_unique<vfs::Encoded>(database->TakeEncoded());
    if (encoded->bytes != nullptr) {
      uint8_t* bytes = encoded->bytes.get();
      const size_t size = encoded->size;
      return OwningBuffer(database.core, std::move(encoded), bytes, size);
    }
  }
  const size_t needed = database->CapturedBytes(count);
  if (needed == 0) return call.FromInt(0);
  const Bytes target = call.GetBytes(0);
  const size_t offset = call.Size(1);
  if (offset > target.size || needed > target.size - offset) return call.FromNumber(-static_cast<double>(needed));
  database->TakeCaptured(target.data + offset, count);
  return call.FromNumber(static_cast<double>(needed));
}

// apply(command, from, pagesMax) → 2 × frames of the WAL now, + 1 if the database is deleted; negative: there is more, from
// that page of the command on; or a text: what is wrong
napi_value DatabaseApply(const Call& call) {
  DatabaseObject& database = DatabaseOf(call);
  const Bytes command = call.GetBytes(0);
  uint32_t next = 0;
  const char* problem = database->ApplyPart(command.data, command.size, static_cast<uint32_t>(call.Number(1)),
                                            static_cast<uint32_t>(call.Number(2)), &next);
  if (problem != nullptr) return call.FromText(problem);
  if (next != 0) return call.FromNumber(-static_cast<double>(next));
  return call.FromNumber(2.0 * database->frames() + (database->is_deleted() ? 1 : 0));
}

napi_value DatabaseImage(const Call& call) {
  const DatabaseObject& database = DatabaseOf(call);
  std::unique_ptr<ImageObject> object(new ImageObject{database.core, vfs::Image(database.slot->database)});
  return NewObject(call.env, database.core->environment->image, std::move(object));
}

// restore(byteLength) → Restore
napi_value DatabaseRestore(const Call& call) {
  const DatabaseObject& database = DatabaseOf(call);
  std::unique_ptr<RestoreObject> object(new RestoreObject{
      vfs::Restore(database.slot->name, static_cast<uint64_t>(call.Number(0)), database.core->vfs->options())});
  return NewObject(call.env, database.core->environment->restore, std::move(object));
}

// finishRestore(restore) → undefined, or what is wrong
napi_value DatabaseFinishRestore(const Call& call) {
  const DatabaseObject& database = DatabaseOf(call);
  if (database.slot->connections != 0) return call.FromText("connections are open");
  const char* problem = nullptr;
  std::shared_ptr<vfs::Database> restored = call.Object<RestoreObject>(0)->restore.Finish(&problem);
  if (restored != nullptr) database.core->Discard(std::exchange(database.slot->database, std::move(restored)));
  return call.FromProblem(problem);
}

napi_value RestoreWrite(const Call& call) {
  const Bytes chunk = call.GetBytes(0);
  return call.FromProblem(call.Self<RestoreObject>()->restore.Write(chunk.data, chunk.size));
}

napi_value ImageBytes(const Call& call) {
  return call.FromNumber(static_cast<double>(call.Self<ImageObject>()->image.bytes()));
}
napi_value ImageKeptBytes(const Call& call) {
  return call.FromNumber(static_cast<double>(call.Self<ImageObject>()->image.KeptBytes()));
}
// read(target) → bytes; -1: the page file has failed; -2: the pages have changed by themselves
napi_value ImageRead(const Call& call) {
  const Bytes target = call.GetBytes(0);
  const size_t bytes = call.Self<ImageObject>()->image.Read(target.data, target.size);
  if (bytes == vfs::Image::kFailed) return call.FromInt(-1);
  return bytes == vfs::Image::kChanged ? call.FromInt(-2) : call.FromNumber(static_cast<double>(bytes));
}
napi_value ImageClose(const Call& call) {
  ImageObject* const object = call.Self<ImageObject>();
  std::shared_ptr<vfs::Database> database = object->image.Close();
  if (database.use_count() == 1) object->core->Discard(std::move(database));  // deleted or replaced meanwhile
  return call.Undefined();
}

// ------------------------------------------------------------------------------------------------- Connection

engine::Connection* ConnectionOf(const Call& call) { return call.Self<ConnectionObject>()->connection.get(); }

// The text behind `offset`, and how much of it there is.
Bytes TextBehind(const Bytes& sql, size_t offset) {
  if (sql.data == nullptr) return {reinterpret_cast<uint8_t*>(const_cast<char*>("")), 0};
  offset = std::min(offset, sql.size);
  return {sql.data + offset, sql.size - offset};
}

// takePrepared() → Statement, what prepareOnWorker has prepared; null: no statement in the text; undefined: failed, see
// errorCode(). Then tail().
napi_value ConnectionTakePrepared(const Call& call) {
  ConnectionObject* object = call.Self<ConnectionObject>();
  auto statement = object->connection->TakeCompiled(&object->tail);
  if (statement == nullptr) {
    if (object->connection->error().code != 0) return call.Undefined();
    napi_value null = nullptr;
    napi_get_null(call.env, &null);
    return null;
  }
  auto result = std::make_unique<StatementObject>(StatementObject{object->core, std::move(statement)});
  return NewObject(call.env, object->core->environment->statement, std::move(result));
}

// prepare(sql, offset, hasBudget) → as takePrepared(); false: over the budget
napi_value ConnectionPrepare(const Call& call) {
  const Bytes text = TextBehind(call.GetBytes(0), call.Size(1));
  assert(!ConnectionOf(call)->is_busy());
  const auto* const sql = reinterpret_cast<const char*>(text.data);
  if (!ConnectionOf(call)->Compile(sql, text.size, call.IsTerminated(0), call.Bool(2))) return call.FromBool(false);
  return ConnectionTakePrepared(call);
}

// prepareOnWorker(sql, offset) → a promise; then takePrepared()
napi_value ConnectionPrepareOnWorker(const Call& call) {
  const ConnectionObject* object = call.Self<ConnectionObject>();
  engine::Connection* connection = object->connection.get();
  const Bytes text = TextBehind(call.GetBytes(0), call.Size(1));
  // The text stays where it is, whoever has forgotten it meanwhile.
  auto held = std::make_shared<Reference>(call.env, call.Value(0));
  const auto run = [connection, text, terminated = call.IsTerminated(0)] {
    connection->Compile(reinterpret_cast<const char*>(text.data), text.size, terminated);
  };
  const auto kind = connection->is_writing() ? EngineCore::Kind::kUrgent : EngineCore::Kind::kCompiling;
  return object->core->RunOnWorker({object->connection, run, [held] { return 0; }}, kind);
}

// tail() → where the text goes on, from `offset`
napi_value ConnectionTail(const Call& call) {
  return call.FromNumber(static_cast<double>(call.Self<ConnectionObject>()->tail));
}
napi_value ConnectionInTransaction(const Call& call) { return call.FromBool(ConnectionOf(call)->in_transaction()); }
napi_value ConnectionIsWriting(const Call& call) { return call.FromBool(ConnectionOf(call)->is_writing()); }
napi_value ConnectionHasWrittenMuch(const Call& call) { return call.FromBool(ConnectionOf(call)->HasWrittenMuch()); }
napi_value ConnectionOpenCommitted(const Call& call) { return call.FromBool(ConnectionOf(call)->OpenCommitted() == SQLITE_OK); }
napi_value ConnectionValueBytes(const Call& call) {
  return call.FromNumber(static_cast<double>(ConnectionOf(call)->ValueBytes()));
}
napi_value ConnectionIsReading(const Call& call) { return call.FromBool(ConnectionOf(call)->is_reading()); }
napi_value ConnectionErrorCode(const Call& call) { return call.FromInt(ConnectionOf(call)->error().code); }
napi_value ConnectionErrorMessage(const Call& call) { return call.FromText(ConnectionOf(call)->error().message); }

napi_value ConnectionServeOurClient(const Call& call) {
  ConnectionOf(call)->set_has_our_client();
  return call.Undefined();
}

// hasName(table, column) → engine::Connection::HasName
napi_value ConnectionHasName(const Call& call) {
  const std::optional<bool> has = ConnectionOf(call)->HasName(call.Text(0), call.Text(1));
  return has.has_value() ? call.FromBool(*has) : call.Undefined();
}

napi_value ConnectionRefuseQuotedTexts(const Call& call) {
  ConnectionOf(call)->RefuseQuotedTexts();
  return call.Undefined();
}

// writeResult(target, offset): 16 bytes
napi_value ConnectionWriteResult(const Call& call) {
  const Bytes target = call.GetBytes(0);
  const size_t offset = call.Size(1);
  assert(offset <= target.size && target.size - offset >= 16);
  ConnectionOf(call)->WriteResult(target.data + offset);
  return call.Undefined();
}

// remember(type, body, length, statement): requests of this type whose body begins so ask for this statement → false: it
// is none that could be answered without JavaScript
napi_value ConnectionRemember(const Call& call) {
  const Bytes body = call.GetBytes(1);
  const size_t length = call.Size(2);
  assert(length <= body.size);
  engine::DirectRequests* requests = call.Self<ConnectionObject>()->direct_requests.get();
  return call.FromBool(requests->Remember(static_cast<uint8_t>(call.Number(0)), body.data, length,
                                          call.Object<StatementObject>(3)->statement));
}

napi_value ConnectionForget(const Call& call) {
  call.Self<ConnectionObject>()->direct_requests->Drop(call.Object<StatementObject>(0)->statement.get());
  return call.Undefined();
}
napi_value ConnectionSetScope(const Call& call) {
  call.Self<ConnectionObject>()->direct_requests->set_scope(static_cast<engine::DirectRequests::Scope>(call.Size(0)));
  return call.Undefined();
}

engine::DirectTransaction& TransactionOf(const Call& call) { return call.Self<ConnectionObject>()->direct_requests->transaction(); }
napi_value ConnectionAllowTransactions(const Call& call) {
  TransactionOf(call).Allow(call.Object<StatementObject>(0)->statement->Shape());
  return call.Undefined();
}
napi_value ConnectionForbidTransactions(const Call& call) {
  TransactionOf(call).Forbid();
  return call.Undefined();
}
// adoptTransaction() → undefined, or [ms since BEGIN, ms since the first read, its shape]
napi_value ConnectionAdoptTransaction(const Call& call) {
  const auto course = TransactionOf(call).Adopt();
  if (!course) return call.Undefined();
  const double now_ms = call.Self<ConnectionObject>()->core->permit->now_ms();
  return call.FromList({call.FromNumber(now_ms - course->begun_ms), call.FromNumber(now_ms - course->first_read_ms),
                        call.FromNumber(static_cast<double>(course->first_shape))});
}

napi_value ConnectionInterrupt(const Call& call) {
  call.Self<ConnectionObject>()->core->Interrupt(ConnectionOf(call));
  return call.Undefined();
}
napi_value ConnectionWithdraw(const Call& call) {
  return call.FromBool(call.Self<ConnectionObject>()->core->Withdraw(ConnectionOf(call)));
}
napi_value ConnectionClose(const Call& call) {
  EngineCore* const core = call.Self<ConnectionObject>()->core.get();
  sql_memory::ClosedFiles files;
  core->Discard(ConnectionOf(call)->Close());
  core->Discard(files.Take());
  return call.Undefined();
}

napi_value ConnectionIsMemoryShort(const Call& call) { return call.FromBool(ConnectionOf(call)->IsMemoryShort()); }

// rowsBytes(): size of the message that the last batch is
napi_value ConnectionRowsBytes(const Call& call) {
  return call.FromNumber(static_cast<double>(ConnectionOf(call)->rows().size()));
}

// A larger message is given away with its memory.
constexpr size_t kRowsCopiedBytes = 1 << 20;

// Little memory stays for the next message: the connection may be idle from now on, or its client never read.
void MoveRows(tuple::Buffer& rows, uint8_t* target) {
  std::memcpy(target, rows.data(), rows.size());
  rows.Clear();
  rows.Shrink(8 << 10);
}

// disownRows(): the message that was given last does not count any more. It is freed only when V8 collects it.
napi_value ConnectionDisownRows(const Call& call) {
  if (const auto given = std::move(call.Self<ConnectionObject>()->given_rows)) sql_memory::Disown(given->data());
  return call.Undefined();
}

// giveRows(): the message, if it is a large one; else undefined
napi_value ConnectionGiveRows(const Call& call) {
  tuple::Buffer& rows = ConnectionOf(call)->rows();
  if (rows.size() <= kRowsCopiedBytes) return call.Undefined();
  auto given = std::make_shared<tuple::Buffer>(std::move(rows));
  call.Self<ConnectionObject>()->given_rows = given;
  uint8_t* data = given->data();
  const size_t size = given->size();
  return OwningBuffer(call.Self<ConnectionObject>()->core, std::move(given), data, size);
}

// takeRows(target, offset): copies the message, which must fit
napi_value ConnectionTakeRows(const Call& call) {
  tuple::Buffer& rows = ConnectionOf(call)->rows();
  const Bytes target = call.GetBytes(0);
  const size_t offset = call.Size(1);
  assert(offset <= target.size && rows.size() <= target.size - offset);
  MoveRows(rows, target.data + offset);
  return call.Undefined();
}

// ------------------------------------------------------------------------------------------------- Statement

engine::Statement* StatementOf(const Call& call) { return call.Self<StatementObject>()->statement.get(); }

// info(): bit 0 read-only · 1 VACUUM · 2 may be cached · 3 BEGIN, COMMIT and the like · 4 may have a long step ·
// 5 as 3, but not of a savepoint · 6 INSERT, UPDATE or DELETE · 7 COMMIT or RELEASE · from bit 8: parameters
napi_value StatementInfo(const Call& call) {
  const engine::Statement* statement = StatementOf(call);
  return call.FromInt(statement->is_read_only() | statement->is_vacuum() << 1 | statement->is_cacheable() << 2 |
                      statement->is_transaction() << 3 | statement->may_have_long_step() << 4 |
                      statement->is_boundary() << 5 | statement->changes_rows() << 6 | statement->may_commit() << 7 |
                      statement->parameter_count() << 8);
}
napi_value StatementColumnCount(const Call& call) { return call.FromInt(StatementOf(call)->column_count()); }
napi_value StatementIsAsNew(const Call& call) { return call.FromBool(StatementOf(call)->IsAsNew()); }
napi_value StatementMayWrite(const Call& call) { return call.FromBool(StatementOf(call)->MayWrite()); }
napi_value StatementPrefersWorker(const Call& call) { return call.FromBool(StatementOf(call)->PrefersWorker(call.Bool(0))); }
napi_value StatementMemoryBytes(const Call& call) { return call.FromInt(StatementOf(call)->MemoryBytes()); }
napi_value StatementShape(const Call& call) { return call.FromNumber(static_cast<double>(StatementOf(call)->Shape())); }
napi_value StatementHasLongStep(const Call& call) { return call.FromBool(StatementOf(call)->HasLongStep()); }

// bind(body, offset, schema, skip, bytesMax) → 2 × values in the tuple, + 1 if they are left to a worker; -1: it does not decode;
// -2: SQLite refuses, see errorCode()
napi_value StatementBind(const Call& call) {
  const Bytes body = call.GetBytes(0);
  uint32_t values = 0;
  const int rc = StatementOf(call)->Bind(body.data, body.size, call.Size(1), static_cast<int>(call.Number(2)),
                                         static_cast<uint32_t>(call.Number(3)), &values, call.Size(4));
  if (rc == tuple::kMalformed) return call.FromInt(-1);
  return rc == SQLITE_OK || rc == tuple::kUnbound ? call.FromNumber(2.0 * values + (rc == tuple::kUnbound)) : call.FromInt(-2);
}

// Not by the loop: those of a sort, or the journal of a savepoint, which any statement that ends the transaction closes.
template <typename Step>
Outcome ClosingFilesElsewhere(const Call& call, Step step) {
  sql_memory::ClosedFiles files;
  const Outcome outcome = step();
  call.Self<StatementObject>()->core->Discard(files.Take());
  return outcome;
}

// Outcomes are as Encode gives them, here and below.
napi_value StatementExecute(const Call& call) {
  engine::Statement* statement = StatementOf(call);
  return call.FromInt(Encode(*statement, ClosingFilesElsewhere(call, [&] { return statement->Execute(); })));
}

// rows(target, offset, batchBytes) → outcome + 16 × bytes of the message. It is in target if it fits there, else still in
// the connection (takeRows).
napi_value StatementRows(const Call& call) {
  engine::Statement* statement = StatementOf(call);
  const Outcome outcome = ClosingFilesElsewhere(call, [&] { return statement->Rows(call.Size(2)); });
  tuple::Buffer& rows = statement->connection()->rows();
  const size_t bytes = outcome == Outcome::kDone || outcome == Outcome::kPart ? rows.size() : 0;
  const Bytes target = call.GetBytes(0);
  const size_t offset = call.Size(1);
  if (bytes > 0 && offset <= target.size && bytes <= target.size - offset) MoveRows(rows, target.data + offset);
  return call.FromNumber(static_cast<double>(bytes) * 16 + Encode(*statement, outcome));
}

// The arguments of a bind that has left its values to a worker. The body stays where it is, whoever has forgotten it meanwhile.
struct Unbound {
  Unbound(const Call& call, int first)
      : held(call.env, call.Value(first)),
        body(call.GetBytes(first)),
        offset(call.Size(first + 1)),
        schema(static_cast<int>(call.Number(first + 2))),
        skip(static_cast<uint32_t>(call.Number(first + 3))) {}
  bool BindTo(engine::Statement* statement) const { return statement->BindOnWorker(body.data, body.size, offset, schema, skip); }

  const Reference held;  // a job is freed on the loop
  const Bytes body;
  const size_t offset;
  const int schema;
  const uint32_t skip;
};

napi_value OnWorker(const Call& call, engine::Use use, size_t batch_bytes, int unbound_at) {
  const StatementObject* object = call.Self<StatementObject>();
  const std::shared_ptr<engine::Statement>& statement = object->statement;
  if (!statement->Begin(use, true)) return call.FromInt(Encode(*statement, Outcome::kError));
  const bool writes = !statement->is_read_only() || statement->is_transaction() || statement->connection()->is_writing();
  // Who has got rows is not held back for the rest: work that is begun would be lost with a BUSY.
  const Admission::Shape shape = writes || statement->has_given_rows() ? Admission::kNeverHeavy : statement->Shape();
  auto outcome = std::make_shared<Outcome>(Outcome::kError);
  const auto unbound = Napi::Value(call.env, call.Value(unbound_at)).IsUndefined() ? nullptr : std::make_shared<Unbound>(call, unbound_at);
  const auto run = [statement, unbound, batch_bytes, outcome] {
    const bool is_bound = unbound == nullptr || unbound->BindTo(statement.get());
    *outcome = statement->End(is_bound ? statement->Run(true, batch_bytes) : Outcome::kError);
  };
  return object->core->RunOnWorker(
      {statement->connection()->shared_from_this(), run,
       [statement, outcome] { return Encode(*statement, statement->Finish(*outcome)); }},
      writes ? EngineCore::Kind::kUrgent : EngineCore::Kind::kQuery, shape);
}

// executeOnWorker(…unbound), rowsOnWorker(batchBytes, …unbound) → a promise of the outcome, or at once the outcome "error"
napi_value StatementExecuteOnWorker(const Call& call) { return OnWorker(call, engine::Use::kExecute, 0, 0); }
napi_value StatementRowsOnWorker(const Call& call) { return OnWorker(call, engine::Use::kRows, call.Size(0), 1); }

napi_value StatementReset(const Call& call) {
  engine::Statement* statement = StatementOf(call);
  return call.FromInt(Encode(*statement, ClosingFilesElsewhere(call, [&] { return statement->Reset(); })));
}
napi_value StatementFinalize(const Call& call) {
  StatementOf(call)->Finalize();
  return call.Undefined();
}

// ------------------------------------------------------------------------------------------------- classes

napi_ref Keep(napi_env env, napi_value value) {
  napi_ref reference = nullptr;
  napi_create_reference(env, value, 1, &reference);
  return reference;
}

void DeleteEnvironment(void* data) { delete static_cast<Environment*>(data); }

}  // namespace

std::shared_ptr<Answerer> AnswererOf(napi_env env, napi_value connection) {
  return static_cast<ConnectionObject*>(Unwrapped(env, connection))->direct_requests;
}

void InitEngine(Napi::Env napi, Napi::Object exports) {
  const napi_env env = napi;
  auto* environment = new Environment(env);
  // Only used by calls from JavaScript, of which there are none any more when hooks run.
  napi_add_env_cleanup_hook(env, DeleteEnvironment, environment);
  environment->database = Keep(env, DefineClass(env, "Database", Adopt<DatabaseObject>, nullptr,
      {
          Method("connect", Export<DatabaseConnect>),
          Method("serveWrites", Export<DatabaseServeWrites>),
          Method("runWrite", Export<DatabaseRunWrite>),
          Method("releaseWrites", Export<DatabaseReleaseWrites>),
          Method("failWrites", Export<DatabaseFailWrites>),
          Method("endSharing", Export<DatabaseEndSharing>),
          Method("speculative", Export<DatabaseSpeculative>),
          Method("hasUnannounced", Export<DatabaseHasUnannounced>),
          Method("announceCaptured", Export<DatabaseAnnounceCaptured>),
          Method("takeCaptured", Export<DatabaseTakeCaptured>),
          Method("publish", Export<DatabasePublish>),
          Method("dropSpeculative", Export<DatabaseDrop>),
          Method("apply", Export<DatabaseApply>),
          Method("walFrames", Export<DatabaseFrames>),
          Method("pages", Export<DatabasePages>),
          Method("checksum", Export<DatabaseChecksum>),
          Method("isDeleted", Export<DatabaseIsDeleted>),
          Method("checkpoint", Export<DatabaseCheckpoint>),
          Method("freeUnused", Export<DatabaseFreeUnused>),
          Method("trim", Export<DatabaseTrim>),
          Method("pagesForReaders", Export<DatabasePagesForReaders>),
          Method("livePages", Export<DatabaseLivePages>),
          Method("pagesOnDisk", Export<DatabasePagesOnDisk>),
          Method("framesToPageOut", Export<DatabaseFramesToPageOut>),
          Method("openImage", Export<DatabaseImage>),
          Method("restore", Export<DatabaseRestore>),
          Method("finishRestore", Export<DatabaseFinishRestore>),
      }));
  environment->connection = Keep(env, DefineClass(env, "Connection", Adopt<ConnectionObject>, nullptr,
      {
          Method("prepare", Export<ConnectionPrepare>),
          Method("prepareOnWorker", Export<ConnectionPrepareOnWorker>),
          Method("takePrepared", Export<ConnectionTakePrepared>),
          Method("tail", Export<ConnectionTail>),
          Method("hasWrittenMuch", Export<ConnectionHasWrittenMuch>),
          Method("inTransaction", Export<ConnectionInTransaction>),
          Method("openCommitted", Export<ConnectionOpenCommitted>),
          Method("isWriting", Export<ConnectionIsWriting>),
          Method("valueBytes", Export<ConnectionValueBytes>),
          Method("isReading", Export<ConnectionIsReading>),
          Method("errorCode", Export<ConnectionErrorCode>),
          Method("errorMessage", Export<ConnectionErrorMessage>),
          Method("serveOurClient", Export<ConnectionServeOurClient>),
          Method("hasName", Export<ConnectionHasName>),
          Method("refuseQuotedTexts", Export<ConnectionRefuseQuotedTexts>),
          Method("writeResult", Export<ConnectionWriteResult>),
          Method("isMemoryShort", Export<ConnectionIsMemoryShort>),
          Method("rowsBytes", Export<ConnectionRowsBytes>),
          Method("takeRows", Export<ConnectionTakeRows>),
          Method("giveRows", Export<ConnectionGiveRows>),
          Method("disownRows", Export<ConnectionDisownRows>),
          Method("remember", Export<ConnectionRemember>),
          Method("forget", Export<ConnectionForget>),
          Method("setScope", Export<ConnectionSetScope>),
          Method("allowTransactions", Export<ConnectionAllowTransactions>),
          Method("forbidTransactions", Export<ConnectionForbidTransactions>),
          Method("adoptTransaction", Export<ConnectionAdoptTransaction>),
          Method("interrupt", Export<ConnectionInterrupt>),
          Method("withdraw", Export<ConnectionWithdraw>),
          Method("close", Export<ConnectionClose>),
      }));
  environment->statement = Keep(env, DefineClass(env, "Statement", Adopt<StatementObject>, nullptr,
      {
          Method("info", Export<StatementInfo>),
          Method("columnCount", Export<StatementColumnCount>),
          Method("isAsNew", Export<StatementIsAsNew>),
          Method("mayWrite", Export<StatementMayWrite>),
          Method("prefersWorker", Export<StatementPrefersWorker>),
          Method("memoryBytes", Export<StatementMemoryBytes>),
          Method("shape", Export<StatementShape>),
          Method("hasLongStep", Export<StatementHasLongStep>),
          Method("bind", Export<StatementBind>),
          Method("execute", Export<StatementExecute>),
          Method("executeOnWorker", Export<StatementExecuteOnWorker>),
          Method("rows", Export<StatementRows>),
          Method("rowsOnWorker", Export<StatementRowsOnWorker>),
          Method("reset", Export<StatementReset>),
          Method("finalize", Export<StatementFinalize>),
      }));
  environment->image = Keep(env, DefineClass(env, "Image", Adopt<ImageObject>, nullptr,
      {
          Method("byteLength", Export<ImageBytes>),
          Method("keptBytes", Export<ImageKeptBytes>),
          Method("read", Export<ImageRead>),
          Method("close", Export<ImageClose>),
      }));
  environment->restore = Keep(env, DefineClass(env, "Restore", Adopt<RestoreObject>, nullptr,
      {
          Method("write", Export<RestoreWrite>),
      }));
  exports.Set("Engine", Napi::Value(env, DefineClass(env, "Engine", Export<NewEngine>, environment,
      {
          Method("database", Export<EngineDatabase>),
          Method("drop", Export<EngineDrop>),
          Method("whenFreed", Export<EngineWhenFreed>),
          Method("openPageFile", Export<EngineOpenPageFile>),
          Method("pausePageFile", Export<EnginePausePageFile>),
          Method("queuedPageBytes", Export<EngineQueuedPageBytes>),
          Method("whenPagesWritten", Export<EngineWhenPagesWritten>),
          Method("pageFileState", Export<EnginePageFileState>),
          Method("findPageRoom", Export<EngineFindPageRoom>),
          Method("excessBytes", Export<EngineExcessBytes>),
          Method("addExtension", Export<EngineAddExtension>),
          Method("addFunctions", Export<EngineAddFunctions>),
          Method("serveCalls", Export<EngineServeCalls>),
          Method("liftCallLimit", Export<EngineLiftCallLimit>),
          Method("isCalling", Export<EngineIsCalling>),
          Method("trim", Export<EngineTrim>),
          Method("setClock", Export<EngineSetClock>),
          Method("permitReads", Export<EnginePermitReads>),
          Method("directRequests", Export<EngineDirectRequests>),
          Method("heaviestStatements", Export<EngineHeaviestStatements>),
          Method("stop", Export<EngineStop>),
      })));
}
