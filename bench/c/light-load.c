// The lightest load there is: closed loops that insert one row after the other, all in one thread, one call of the system
// to send and one to receive. Rows and keys are shaped as those of the Go generator. Knows the leader's port on 127.0.0.1;
// does not look for another, and repeats nothing: a refusal counts as an error.
//
//   light-load PORT CLIENTS VALUE_BYTES WARMUP_SECONDS SECONDS      one JSON object on standard output
#include <arpa/inet.h>
#include <err.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

// client-protocol §3 to §6
enum { kFailure = 0, kOpen = 3, kExecSql = 8, kText = 3, kBlob = 4, kHeaderBytes = 8, kSqliteBusy = 5 };
// More clients or a larger value are refused; answers that take longer count as taking so long.
enum { kClientsMax = 1000, kValueBytesMax = 8192, kLatencyMicrosecondsMax = 1000000 };

static struct Client {
  int fd;
  long rows;
  double sent_at;
} clients[kClientsMax];
static uint8_t value[kValueBytesMax], request[kValueBytesMax + 256];
static size_t value_bytes, request_bytes = kHeaderBytes;
static uint64_t run;
static uint32_t answers_by_microseconds[kLatencyMicrosecondsMax + 1];

static double NowSeconds(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec + now.tv_nsec / 1e9;
}

static void Put(const void* bytes, size_t count) {
  memcpy(request + request_bytes, bytes, count);
  for (request_bytes += count; request_bytes % 8 != 0;) request[request_bytes++] = 0;
}
static void PutWord(uint64_t word) { Put(&word, sizeof word); }
static void PutText(const char* text) { Put(text, strlen(text) + 1); }

static void Send(int fd, uint64_t type) {
  const uint64_t header = (request_bytes - kHeaderBytes) / 8 | type << 32;
  memcpy(request, &header, sizeof header);
  if (write(fd, request, request_bytes) != (ssize_t)request_bytes) err(1, "cannot send");
  request_bytes = kHeaderBytes;
}

// 0, or the code of the failure.
static uint64_t Receive(int fd) {
  uint64_t words[128] = {0};
  for (size_t have = 0; have < kHeaderBytes + (words[0] & UINT32_MAX) * 8;) {
    const ssize_t got = read(fd, (uint8_t*)words + have, sizeof words - have);
    if (got <= 0) errx(1, "the connection ended before an answer did");
    have += got;
  }
  return (uint8_t)(words[0] >> 32) == kFailure ? words[1] : 0;
}

static int Connect(int port) {
  const struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
  const uint64_t protocol = 1;
  const int fd = socket(AF_INET, SOCK_STREAM, 0);
  if (connect(fd, (const struct sockaddr*)&address, sizeof address) != 0 || write(fd, &protocol, sizeof protocol) < 0)
    err(1, "cannot connect to port %d", port);
  PutText("bench");
  PutWord(0);
  PutText("");
  Send(fd, kOpen);
  if (Receive(fd) != 0) errx(1, "the database was not opened");
  return fd;
}

static void Insert(struct Client* client) {
  char key[64];
  snprintf(key, sizeof key, "w%016" PRIx64 "-%td-%ld", run, client - clients, ++client->rows);
  PutWord(0);
  PutText("INSERT INTO kv(key, value) VALUES(?, ?)");
  Put((const uint8_t[]){2, kText, kBlob}, 3);
  PutText(key);
  PutWord(value_bytes);
  // Else snapshots would have nothing to write: each client has a value of its own.
  for (size_t i = 0, bits = client - clients + 1; i < value_bytes; i += sizeof bits) {
    bits = bits * 6364136223846793005u + 1;
    memcpy(value + i, &bits, sizeof bits);
  }
  Put(value, value_bytes);
  client->sent_at = NowSeconds();
  Send(client->fd, kExecSql);
}

static double MsOfRank(double rank) {
  int microseconds = 0;
  while ((rank -= answers_by_microseconds[microseconds]) > 0) microseconds++;
  return microseconds / 1000.0;
}

int main(int argc, char** argv) {
  if (argc != 6) errx(2, "usage: light-load PORT CLIENTS VALUE_BYTES WARMUP_SECONDS SECONDS");
  const int count = atoi(argv[2]), epoll = epoll_create1(0);
  value_bytes = atoi(argv[3]);
  if (count < 1 || count > kClientsMax || value_bytes > kValueBytesMax)
    errx(2, "1 to %d clients, and values of up to %d bytes", kClientsMax, kValueBytesMax);
  run = NowSeconds() * 1e6;
  for (int i = 0; i < count; i++) {
    clients[i].fd = Connect(atoi(argv[1]));
    if (epoll_ctl(epoll, EPOLL_CTL_ADD, clients[i].fd, &(struct epoll_event){EPOLLIN, {.ptr = clients + i}}) != 0) err(1, "epoll");
  }
  const double seconds = atof(argv[5]), from = NowSeconds() + atof(argv[4]), to = from + seconds;
  long done = 0, busy = 0, errors = 0;
  for (int i = 0; i < count; i++) Insert(clients + i);
  while (NowSeconds() < to) {
    struct epoll_event events[kClientsMax];
    const int ready = epoll_wait(epoll, events, count, 100);
    for (int i = 0; i < ready; i++) {
      struct Client* client = events[i].data.ptr;
      const uint64_t failure = Receive(client->fd);
      const double now = NowSeconds(), microseconds = (now - client->sent_at) * 1e6;
      if (failure != 0) {
        errors++;
        busy += (uint8_t)failure == kSqliteBusy;
      } else if (client->sent_at >= from && now <= to) {
        done++;
        answers_by_microseconds[microseconds < kLatencyMicrosecondsMax ? (int)microseconds : kLatencyMicrosecondsMax]++;
      }
      Insert(client);
    }
  }
  printf("{\"ops_per_s\":%.1f,\"p50_ms\":%.3f,\"p99_ms\":%.3f,\"busy\":%ld,\"errors\":%ld}\n", done / seconds,
         MsOfRank(done * 0.5), MsOfRank(done * 0.99), busy, errors);
}
