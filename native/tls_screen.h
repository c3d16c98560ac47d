// Which messages of a stranger's TLS handshake OpenSSL may read. Knows as much of TLS and X.509 as it takes to find the public keys;
// does not know who is welcome, nor OpenSSL.
//
// OpenSSL decodes the key of each certificate as it reads the message, before anybody is asked. A compressed point is a square root,
// and in a field of the sender's choice that takes a quarter of a second: sixty of them fit into one message.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

namespace tls_screen {

// Type and length, before the body of each message.
inline constexpr size_t kHeaderBytes = 4;
// Ten times that of a browser. One of 62 KB with thousands of groups and key shares took 75 ms.
inline constexpr size_t kHelloBytesMax = 16 * 1024;

// A whole handshake message. Also false where the keys cannot be found.
bool IsCheapToRead(std::span<const uint8_t> message, bool is_tls13);

}  // namespace tls_screen
