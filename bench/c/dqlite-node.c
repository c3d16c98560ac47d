// One node of the C dqlite that is installed, by its public interface, until SIGTERM. Id 1 founds a cluster.
//
//   dqlite-node ID 127.0.0.1:PORT DIR [NETWORK_LATENCY_MS]      0 ms, or none: the library's own timing
//
// C_BUSY_TIMEOUT_MS in the environment: so long writers wait in line, instead of being refused. From 1.18.2 on.
#include <arpa/inet.h>
#include <dqlite.h>
#include <err.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { kNoConnection = 16 };

// Null in a library that is older.
__attribute__((weak)) int dqlite_node_set_busy_timeout(dqlite_node* node, unsigned ms);

// With TCP_NODELAY, as go-dqlite dials. The library's own way leaves Nagle's algorithm on, and commits a tenth as often.
static int Dial(void* unused, const char* address, int* fd) {
  (void)unused;
  unsigned short port;
  if (sscanf(address, "127.0.0.1:%hu", &port) != 1) return kNoConnection;
  const struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
  *fd = socket(AF_INET, SOCK_STREAM, 0);
  if (setsockopt(*fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) == 0 &&
      connect(*fd, (const struct sockaddr*)&to, sizeof to) == 0)
    return 0;
  close(*fd);
  return kNoConnection;
}

int main(int argc, char** argv) {
  if (argc < 4) errx(2, "usage: dqlite-node ID 127.0.0.1:PORT DIR [NETWORK_LATENCY_MS]");
  const char* address = argv[2];
  const unsigned long long latency_ns = argc > 4 ? strtoull(argv[4], NULL, 10) * 1000000 : 0;
  sigset_t end;
  sigemptyset(&end);
  sigaddset(&end, SIGTERM);
  sigprocmask(SIG_BLOCK, &end, NULL);
  signal(SIGPIPE, SIG_IGN);
  dqlite_node* node = NULL;
  if (dqlite_node_create(strtoull(argv[1], NULL, 10), address, argv[3], &node) != 0) errx(1, "no node in %s", argv[3]);
  const char* busy_ms = getenv("C_BUSY_TIMEOUT_MS");
  if (busy_ms && (!dqlite_node_set_busy_timeout || dqlite_node_set_busy_timeout(node, strtoul(busy_ms, NULL, 10)) != 0))
    errx(2, "this library does not take C_BUSY_TIMEOUT_MS");
  if (dqlite_node_set_bind_address(node, address) != 0 || dqlite_node_set_connect_func(node, Dial, NULL) != 0 ||
      (latency_ns > 0 && dqlite_node_set_network_latency(node, latency_ns) != 0) || dqlite_node_start(node) != 0)
    errx(1, "the node at %s does not start: %s", address, dqlite_node_errmsg(node));
  dprintf(STDOUT_FILENO, "ready %s\n", address);
  sigwait(&end, &(int){0});
  const int status = dqlite_node_stop(node);
  dqlite_node_destroy(node);
  return status;
}
