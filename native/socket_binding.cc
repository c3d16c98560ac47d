// Plain sockets of clients and members, on Node's own loop but without its streams: a request that its answerer knows is
// answered without JavaScript, anything else is handed over as it came. lib/network/direct-socket.ts is the only caller.
//
// Loop thread only. A Socket lives until both its JavaScript object is collected and libuv has let go of its handle.
// Open sockets keep their JavaScript side alive; `close`, or the end of the environment, ends them.
#include <napi.h>
#include <netinet/in.h>
#include <linux/sockios.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <algorithm>
#include <cassert>
#include <cerrno>
#include <cmath>

#include "answerer.h"
#include "bindings.h"
#include "call.h"

namespace {

// silenceMs(fd) → how long nothing at all has come from the other machine, acknowledgements included; -1: not a TCP socket;
// infinity: it has hung up
napi_value SilenceMs(const Call& call) {
  const int fd = static_cast<int>(call.Number(0));
  pollfd end = {fd, POLLRDHUP, 0};
  if (poll(&end, 1, 0) > 0) return call.FromNumber(HUGE_VAL);
  tcp_info info{};  // qemu fills in its first four bytes only: then nobody seems silent
  socklen_t size = sizeof info;
  if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) != 0) return call.FromNumber(-1);
  // Who does not read what is there for him is asked more and more seldom, up to every two minutes, and nothing else goes to
  // him: he has answered the last probe. One alone may be on its way.
  int unsent = 0;
  const bool is_full = info.tcpi_unacked == 0 && ioctl(fd, SIOCOUTQ, &unsent) == 0 && unsent > 0;
  if (is_full && info.tcpi_probes <= 1) return call.FromNumber(0);
  return call.FromNumber(std::min(info.tcpi_last_ack_recv, info.tcpi_last_data_recv));
}

// accept(fd) → the next connection that waits at this listening socket, which does not block; the caller closes it. -1: there is
// none, or it has failed, which libuv finds out and tells when it tries itself.
napi_value Accept(const Call& call) {
  return call.FromNumber(accept4(static_cast<int>(call.Number(0)), nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
}

// limitUnsent(fd, bytes): beyond so many that it could not send yet the system takes no more. What is on its way does not count.
napi_value LimitUnsent(const Call& call) {
  const int bytes = static_cast<int>(call.Number(1));
  // A Unix socket refuses: it has such a limit of its own.
  setsockopt(static_cast<int>(call.Number(0)), IPPROTO_TCP, TCP_NOTSENT_LOWAT, &bytes, sizeof bytes);
  return nullptr;
}

// What needs no libuv.
void ExportDescriptorCalls(Napi::Object exports) {
  AddFunction(exports, "silenceMs", Export<SilenceMs>);
  AddFunction(exports, "accept", Export<Accept>);
  AddFunction(exports, "limitUnsent", Export<LimitUnsent>);
}

}  // namespace

#if defined(DQLITE_HAVE_UV)
#include <fcntl.h>
#include <sys/uio.h>
#include <unistd.h>
#include <uv.h>

#include <array>
#include <cstring>
#include <list>
#include <memory>
#include <optional>
#include <unordered_set>

namespace {

// What onEvent(event, value) is told. The order is that of `socketEvents` in direct-socket.ts.
enum class Event : int {
  kData = 0,      // so many bytes have arrived; take() copies them, before the call returns
  kUnsent = 1,    // so many bytes of an answer of ours did not fit into the socket; take() as above
  kWritable = 2,  // once for each awaitWritable()
  kEnd = 3,       // the other end has said all
  kError = 4,     // errno; nothing follows
};

struct Socket;

// What all sockets of one environment share.
struct Sockets {
  static constexpr size_t kChunkBytes = Answerer::kAnswerBytesMax;
  // Of one socket in one turn of the loop; then the others have theirs. Twice as many took 7 ms in fresh memory.
  static constexpr size_t kTurnBytesMax = 512 * 1024;

  napi_env env = nullptr;
  uv_loop_t* loop = nullptr;
  napi_async_context context = nullptr;
  napi_async_cleanup_hook_handle hook = nullptr;
  std::unordered_set<Socket*> open;
  size_t closing = 0;  // handles that libuv has not let go of yet
  // Clients wait here when their slice of a turn is spent, and members and timers have the loop. Not left to the system: it
  // reports sockets in the same order each time, and the last would starve.
  std::list<Socket*> line;
  uint64_t spent_ns = 0;  // by all clients in this turn, with what JavaScript does when it is told
  uv_idle_t next_turn;  // runs while some of the slice is spent; the loop does not sleep then
  bool ends = false;
  std::array<uint8_t, kTurnBytesMax> chunk;  // what take() copies from
  size_t chunk_bytes = 0;
};

struct Socket final : Answerer::Asker {
  void Deliver(Answerer::Message answer) override;

  Sockets* all;
  int fd;
  napi_ref on_event = nullptr;
  bool is_reading = false;
  bool awaits_writable = false;
  bool is_closed = false;
  bool is_offered = false;
  bool skips_headers = false;  // see SetLowWater
  bool is_waiting = false;  // the answerer has promised an answer: what comes now has to wait for it
  bool is_deaf = false;     // and something has come
  uint64_t slice_ns = 0;    // 0: it is no client's
  std::optional<std::list<Socket*>::iterator> place;  // in the line, where it is not polled
  int status = 0, events = 0;                         // as libuv has told them last
  size_t chunk_bytes_max = Sockets::kChunkBytes;
  std::shared_ptr<Answerer> answerer;
  int holders = 2;  // the JavaScript object, libuv
  uv_poll_t poll;
};

void SetLowWater(Socket* socket);

void Release(Socket* socket) {
  if (--socket->holders == 0) delete socket;
}

void EndWhenEmpty(Sockets* all) {
  if (!all->ends || all->closing > 0) return;
  napi_async_destroy(all->env, all->context);
  napi_remove_async_cleanup_hook(all->hook);
  delete all;
}

void CloseSocket(Socket* socket) {
  if (socket->is_closed) return;
  socket->is_offered = false;
  SetLowWater(socket);  // Node's own descriptor may go on: DirectSocket.release
  socket->is_closed = true;
  // It may be closed by what it has just told: the rest of Serve looks at these.
  socket->is_reading = socket->awaits_writable = false;
  if (socket->is_waiting) socket->answerer->Forget(socket);
  socket->answerer = nullptr;
  Sockets* all = socket->all;
  napi_delete_reference(all->env, socket->on_event);
  all->open.erase(socket);
  if (socket->place) all->line.erase(*socket->place);
  all->closing++;
  uv_poll_stop(&socket->poll);
  close(socket->fd);
  uv_close(reinterpret_cast<uv_handle_t*>(&socket->poll), [](uv_handle_t* handle) {
    Socket* closed = static_cast<Socket*>(handle->data);
    Sockets* rest = closed->all;
    Release(closed);
    rest->closing--;
    EndWhenEmpty(rest);
  });
}

// Plain calls: a worker thread that is being ended runs its loop once more while JavaScript may not run.
void Tell(Socket* socket, Event event, size_t value) {
  const napi_env env = socket->all->env;
  napi_handle_scope scope;
  if (napi_open_handle_scope(env, &scope) != napi_ok) return;
  napi_value global, on_event, arguments[2];
  if (napi_get_global(env, &global) == napi_ok && napi_get_reference_value(env, socket->on_event, &on_event) == napi_ok &&
      napi_create_int32(env, static_cast<int>(event), &arguments[0]) == napi_ok &&
      napi_create_double(env, static_cast<double>(value), &arguments[1]) == napi_ok) {
    const napi_status status = napi_make_callback(env, socket->all->context, global, on_event, 2, arguments, nullptr);
    napi_value error;
    // A callback that throws is a programming error: it must reach 'uncaughtException'.
    if (status == napi_pending_exception && napi_get_and_clear_last_exception(env, &error) == napi_ok)
      napi_fatal_exception(env, error);
  }
  napi_close_handle_scope(env, scope);
}

// Node runs them when a callback ends. An answerer asks JavaScript by plain calls, in the middle of its own work.
void RunMicrotasks(const Sockets* all) {
  napi_handle_scope handles;
  if (napi_open_handle_scope(all->env, &handles) != napi_ok) return;
  napi_callback_scope callback;
  if (napi_open_callback_scope(all->env, nullptr, all->context, &callback) == napi_ok)
    napi_close_callback_scope(all->env, callback);
  napi_close_handle_scope(all->env, handles);
}

void OnPoll(uv_poll_t* poll, int status, int events);

void Poll(Socket* socket) {
  const int events =
      (socket->is_reading && !socket->is_deaf ? UV_READABLE : 0) | (socket->awaits_writable ? UV_WRITABLE : 0);
  if (events == 0 || socket->place) {
    uv_poll_stop(&socket->poll);
  } else {
    uv_poll_start(&socket->poll, events, OnPoll);
  }
}

void Fail(Socket* socket, int error) {
  socket->is_reading = false;
  socket->awaits_writable = false;
  uv_poll_stop(&socket->poll);
  Tell(socket, Event::kError, static_cast<size_t>(error));
}

// What a sending system call took; 0: nothing for now; negative: -errno.
template <typename Call>
ssize_t Retried(Call call) {
  for (;;) {
    const ssize_t sent = call();
    if (sent >= 0) return sent;
    if (errno == EAGAIN || errno == EWOULDBLOCK) return 0;
    if (errno != EINTR) return -errno;
  }
}

// After a change of `is_offered`. go-dqlite writes a request in two pieces, of which the first (the header) is 8 bytes: as long as
// only whole requests are of use here, the system says nothing of less than the shortest of them. Otherwise every byte counts:
// the last piece of a long request may be as short.
void SetLowWater(Socket* socket) {
  if (socket->is_closed || socket->skips_headers == socket->is_offered) return;
  socket->skips_headers = socket->is_offered;
  const int bytes = socket->is_offered ? Answerer::kRequestBytesMin : 1;
  setsockopt(socket->fd, SOL_SOCKET, SO_RCVLOWAT, &bytes, sizeof bytes);  // a Unix socket takes no notice
}

// Ends the offer. As a rule the next one is made within the call, and the system need not hear of either.
void HandOver(Socket* socket, Event event, size_t bytes) {
  socket->is_offered = false;
  socket->all->chunk_bytes = bytes;
  Tell(socket, event, bytes);
  SetLowWater(socket);
}

ssize_t Send(const Socket* socket, const uint8_t* data, size_t size) {
  return Retried([&] { return send(socket->fd, data, size, MSG_NOSIGNAL | MSG_DONTWAIT); });
}

void SendAnswer(Socket* socket, Answerer::Message message) {
  const ssize_t sent = Send(socket, message.data, message.size);
  if (sent < 0) {
    shutdown(socket->fd, SHUT_RDWR);  // not from in here: the next event tells JavaScript
    return;
  }
  const size_t rest = message.size - static_cast<size_t>(sent);
  if (rest == 0) return;
  Sockets* all = socket->all;
  assert(rest <= all->chunk.size());
  std::memcpy(all->chunk.data(), message.data + sent, rest);
  HandOver(socket, Event::kUnsent, rest);
}

// Takes one chunk. True: there may be more.
bool Receive(Socket* socket) {
  Sockets* all = socket->all;
  ssize_t got;
  do {
    got = recv(socket->fd, all->chunk.data(), socket->chunk_bytes_max, MSG_DONTWAIT);
  } while (got < 0 && errno == EINTR);
  if (got < 0) {
    if (errno != EAGAIN && errno != EWOULDBLOCK) Fail(socket, errno);
    return false;
  }
  if (got == 0) {
    socket->is_reading = false;
    Poll(socket);
    Tell(socket, Event::kEnd, 0);
    return false;
  }
  const size_t size = static_cast<size_t>(got);
  if (socket->is_offered) {
    const std::shared_ptr<Answerer> answerer = socket->answerer;
    const Answerer::Reply reply = answerer->Answer(all->chunk.data(), size, socket);
    const bool waits = reply.when == Answerer::When::kLater;
    if (socket->is_closed) {  // by JavaScript that was asked
      if (waits) answerer->Forget(socket);
      return false;
    }
    socket->is_waiting = waits;
    if (waits) RunMicrotasks(all);
    if (reply.when == Answerer::When::kNow) SendAnswer(socket, reply.message);
    if (reply.when != Answerer::When::kNever) return false;
  }
  HandOver(socket, Event::kData, size);
  return size == socket->chunk_bytes_max;
}

void Socket::Deliver(Answerer::Message answer) {
  is_waiting = false;
  if (is_deaf) {
    is_deaf = false;
    Poll(this);
  }
  SendAnswer(this, answer);
}

void Serve(Socket* socket) {
  const int events = socket->events;
  if (socket->status < 0) {
    // libuv says EBADF for whatever is wrong; the socket knows more.
    int error = 0;
    socklen_t size = sizeof error;
    getsockopt(socket->fd, SOL_SOCKET, SO_ERROR, &error, &size);
    return Fail(socket, error == 0 ? ECONNRESET : error);
  }
  if ((events & UV_WRITABLE) != 0 && socket->awaits_writable) {
    socket->awaits_writable = false;
    Poll(socket);
    Tell(socket, Event::kWritable, 0);
  }
  if ((events & UV_READABLE) == 0) return;
  if (socket->is_waiting) {
    socket->is_deaf = true;
    return Poll(socket);
  }
  // Whoever is told may pause or close it.
  for (size_t bytes = 0; bytes < Sockets::kTurnBytesMax && socket->is_reading; bytes += socket->chunk_bytes_max)
    if (!Receive(socket)) return;
}

void ServeClient(Socket* socket) {
  const uint64_t start_ns = uv_hrtime();
  Serve(socket);
  socket->all->spent_ns += uv_hrtime() - start_ns;
}

void OnNextTurn(uv_idle_t* next_turn) {
  Sockets* all = static_cast<Sockets*>(next_turn->data);
  all->spent_ns = 0;
  if (all->line.empty()) uv_idle_stop(next_turn);
  while (!all->line.empty() && all->spent_ns < all->line.front()->slice_ns) {
    Socket* socket = all->line.front();
    all->line.pop_front();
    socket->place.reset();
    Poll(socket);
    ServeClient(socket);
  }
}

void OnPoll(uv_poll_t* poll, int status, int events) {
  Socket* socket = static_cast<Socket*>(poll->data);
  socket->status = status;
  socket->events = events;
  if (socket->slice_ns == 0) return Serve(socket);
  Sockets* all = socket->all;
  uv_idle_start(&all->next_turn, OnNextTurn);
  if (all->spent_ns < socket->slice_ns) return ServeClient(socket);  // so nobody waits
  socket->place = all->line.insert(all->line.end(), socket);
  Poll(socket);
}

Socket* SocketOf(const Call& call) { return call.Self<Socket>(); }

// new DirectSocket(fd, onEvent(event, value)): on a duplicate of `fd`, which nobody else reads or writes from now on. Throws
// if there is no descriptor left.
napi_value NewSocket(const Call& call) {
  Sockets* all = static_cast<Sockets*>(call.data);
  const int fd = fcntl(static_cast<int>(call.Number(0)), F_DUPFD_CLOEXEC, 0);
  if (fd < 0) {
    napi_throw_error(call.env, nullptr, strerror(errno));
    return nullptr;
  }
  auto socket = std::make_unique<Socket>();
  socket->all = all;
  socket->fd = fd;
  const int failed = uv_poll_init(all->loop, &socket->poll, fd);
  if (failed != 0) {
    close(fd);
    napi_throw_error(call.env, nullptr, uv_strerror(failed));
    return nullptr;
  }
  socket->poll.data = socket.get();
  napi_create_reference(call.env, call.Value(1), 1, &socket->on_event);
  all->open.insert(socket.get());
  napi_wrap(call.env, call.self, socket.release(), [](napi_env, void* object, void*) { Release(static_cast<Socket*>(object)); },
            nullptr, nullptr);
  return call.self;
}

// read(isOn): says 'data', or stops
napi_value SocketRead(const Call& call) {
  Socket* socket = SocketOf(call);
  if (!socket->is_closed) {
    socket->is_reading = call.Bool(0);
    Poll(socket);
  }
  return call.Undefined();
}

// readLargeChunks(): of as many bytes as a turn allows
napi_value SocketReadLargeChunks(const Call& call) {
  SocketOf(call)->chunk_bytes_max = Sockets::kTurnBytesMax;
  return call.Undefined();
}

// shareTurns(sliceMs): it is a client's
napi_value SocketShareTurns(const Call& call) {
  SocketOf(call)->slice_ns = static_cast<uint64_t>(call.Number(0) * 1e6);
  return call.Undefined();
}

napi_value SocketIsInLine(const Call& call) { return call.FromBool(SocketOf(call)->place.has_value()); }

// take(target): the bytes of the event that is being told
napi_value SocketTake(const Call& call) {
  const Sockets* all = SocketOf(call)->all;
  const Bytes target = call.GetBytes(0);
  assert(target.size == all->chunk_bytes);
  std::memcpy(target.data, all->chunk.data(), target.size);
  return call.Undefined();
}

// write(bytes, bytesMax) → how many the system has taken; negative: -errno
napi_value SocketWrite(const Call& call) {
  Socket* socket = SocketOf(call);
  const Bytes bytes = call.GetBytes(0);
  assert(!socket->is_closed);
  return call.FromNumber(static_cast<double>(Send(socket, bytes.data, std::min(bytes.size, call.Size(1)))));
}

// writeAll(chunks, bytesMax) → the same, of all together
napi_value SocketWriteAll(const Call& call) {
  constexpr size_t kPiecesMax = 64;  // in one call of the system
  const Socket* socket = SocketOf(call);
  assert(!socket->is_closed);
  uint32_t count = 0;
  napi_get_array_length(call.env, call.Value(0), &count);
  const size_t bytes_max = call.Size(1);
  size_t taken = 0;
  for (uint32_t next = 0; next < count && taken < bytes_max;) {
    std::array<iovec, kPiecesMax> pieces;
    size_t bytes = 0, n = 0;
    for (; next < count && n < kPiecesMax; next++, n++) {
      napi_value chunk = nullptr;
      napi_get_element(call.env, call.Value(0), next, &chunk);
      const Bytes piece = BytesOf(call.env, chunk);
      pieces[n] = {piece.data, std::min(piece.size, bytes_max - taken - bytes)};
      bytes += pieces[n].iov_len;
    }
    msghdr message{};
    message.msg_iov = pieces.data();
    message.msg_iovlen = n;
    const ssize_t sent = Retried([&] { return sendmsg(socket->fd, &message, MSG_NOSIGNAL | MSG_DONTWAIT); });
    // Some are on their way already: the next write tells what is wrong.
    if (sent < 0) return call.FromNumber(taken > 0 ? static_cast<double>(taken) : static_cast<double>(sent));
    taken += static_cast<size_t>(sent);
    if (static_cast<size_t>(sent) < bytes) break;
  }
  return call.FromNumber(static_cast<double>(taken));
}

napi_value SocketAwaitWritable(const Call& call) {
  Socket* socket = SocketOf(call);
  if (!socket->is_closed) {
    socket->awaits_writable = true;
    Poll(socket);
  }
  return call.Undefined();
}

// offer(answerer): it is asked first from now on, until a chunk that it does not answer
napi_value SocketOffer(const Call& call) {
  Socket* socket = SocketOf(call);
  if (socket->is_closed) return call.Undefined();
  socket->answerer = AnswererOf(call.env, call.Value(0));
  socket->is_offered = true;
  SetLowWater(socket);
  return call.Undefined();
}

// end(): what was written still arrives, and then the end
napi_value SocketEnd(const Call& call) {
  const Socket* socket = SocketOf(call);
  if (!socket->is_closed) shutdown(socket->fd, SHUT_WR);  // fails only if there is nobody any more
  return call.Undefined();
}

napi_value SocketClose(const Call& call) {
  CloseSocket(SocketOf(call));
  return call.Undefined();
}

void EndEnvironment(napi_async_cleanup_hook_handle, void* data) {
  Sockets* all = static_cast<Sockets*>(data);
  all->ends = true;
  const std::unordered_set<Socket*> open = all->open;
  for (Socket* socket : open) CloseSocket(socket);
  all->closing++;
  uv_close(reinterpret_cast<uv_handle_t*>(&all->next_turn), [](uv_handle_t* handle) {
    Sockets* rest = static_cast<Sockets*>(handle->data);
    rest->closing--;
    EndWhenEmpty(rest);
  });
}

}  // namespace

void InitSocket(Napi::Env napi, Napi::Object exports) {
  const napi_env env = napi;
  auto* all = new Sockets;
  all->env = env;
  napi_get_uv_event_loop(env, &all->loop);
  uv_idle_init(all->loop, &all->next_turn);
  all->next_turn.data = all;
  napi_async_init(env, nullptr, Napi::String::New(napi, "dqlite:socket"), &all->context);
  napi_add_async_cleanup_hook(env, EndEnvironment, all, &all->hook);
  exports.Set("DirectSocket", Napi::Value(env, DefineClass(env, "DirectSocket", Export<NewSocket>, all,
      {
          Method("read", Export<SocketRead>),
          Method("readLargeChunks", Export<SocketReadLargeChunks>),
          Method("shareTurns", Export<SocketShareTurns>),
          Method("isInLine", Export<SocketIsInLine>),
          Method("take", Export<SocketTake>),
          Method("write", Export<SocketWrite>),
          Method("writeAll", Export<SocketWriteAll>),
          Method("awaitWritable", Export<SocketAwaitWritable>),
          Method("offer", Export<SocketOffer>),
          Method("end", Export<SocketEnd>),
          Method("close", Export<SocketClose>),
      })));
  ExportDescriptorCalls(exports);
}

#else

// Without libuv's header clients have Node's own sockets.
void InitSocket(Napi::Env, Napi::Object exports) { ExportDescriptorCalls(exports); }

#endif
