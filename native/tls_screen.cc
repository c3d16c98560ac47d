// See tls_screen.h.
#include "tls_screen.h"

#include <algorithm>
#include <array>

namespace tls_screen {

namespace {

using Octets = std::span<const uint8_t>;

constexpr uint8_t kClientHello = 1, kCertificate = 11, kCompressedCertificate = 25;
constexpr uint8_t kInteger = 0x02, kBitString = 0x03, kNull = 0x05, kObjectId = 0x06, kSequence = 0x30, kVersion = 0xa0;
constexpr uint8_t kUncompressedPoint = 4;
// Algorithms whose parameters are a sequence, and only numbers to OpenSSL.
constexpr std::array<uint8_t, 9> kRsaPss = {0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a};
constexpr std::array<uint8_t, 7> kDsa = {0x2a, 0x86, 0x48, 0xce, 0x38, 0x04, 0x01};

// Takes from the front. What is not there is empty, and leaves `*is_sound` false.
struct Rest {
  bool Begins(uint8_t byte) const { return !bytes.empty() && bytes[0] == byte; }

  Rest Take(size_t count) {
    if (count > bytes.size()) {
      *is_sound = false;
      count = bytes.size();
    }
    const Rest taken{bytes.first(count), is_sound};
    bytes = bytes.subspan(count);
    return taken;
  }

  size_t Number(size_t width) {
    size_t number = 0;
    for (const uint8_t byte : Take(width).bytes) number = number << 8 | byte;
    return number;
  }

  // Of TLS, with a length of `width` bytes before it.
  Rest Vector(size_t width) { return Take(Number(width)); }

  // The content of one of DER. OpenSSL would take other tags and indefinite lengths, and find other keys than we do.
  Rest Element(uint8_t tag) {
    const size_t found = Number(1), length = Number(1);
    if (found != tag || length == 0x80 || length > 0x83) *is_sound = false;
    return length < 0x80 ? Take(length) : Vector(length - 0x80);
  }

  Octets bytes;
  bool* is_sound;
};

// RFC 5280 §4.1:
//   Certificate { { [0] version (optional) · serial · algorithm · issuer · validity · subject · { { id · parameters } · key } … } … }
bool HasCheapKey(Rest certificate) {
  Rest body = certificate.Element(kSequence).Element(kSequence);
  if (body.Begins(kVersion)) body.Element(kVersion);
  for (const uint8_t tag : {kInteger, kSequence, kSequence, kSequence, kSequence}) body.Element(tag);
  Rest key_info = body.Element(kSequence);
  Rest algorithm = key_info.Element(kSequence);
  Rest key = key_info.Element(kBitString);
  const Octets id = algorithm.Element(kObjectId).bytes;
  if (algorithm.bytes.empty() || algorithm.Begins(kNull)) return true;
  key.Take(1);  // unused bits
  // A curve must have a name (RFC 5480 §2.1.1). Go takes no compressed points either.
  if (algorithm.Begins(kObjectId)) return key.Begins(kUncompressedPoint);
  return std::ranges::equal(id, kRsaPss) || std::ranges::equal(id, kDsa);
}

}  // namespace

// RFC 8446 §4.4.2; in brackets what TLS 1.2 lacks:
//   type · length (3) · [context, length (1)] · list, length (3) { certificate, length (3) · [extensions, length (2)] }
bool IsCheapToRead(Octets message, bool is_tls13) {
  bool is_sound = true;
  Rest rest{message, &is_sound};
  const size_t type = rest.Number(1);
  if (type == kClientHello) return message.size() <= kHelloBytesMax;
  if (type != kCertificate) return type != kCompressedCertificate;
  Rest body = rest.Vector(3);
  if (is_tls13) body.Vector(1);
  for (Rest list = body.Vector(3); is_sound && !list.bytes.empty();) {
    if (!HasCheapKey(list.Vector(3))) return false;
    if (is_tls13) list.Vector(2);
  }
  return is_sound;
}

}  // namespace tls_screen
