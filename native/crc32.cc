#include "crc32.h"

#include <array>
#include <bit>
#include <cstring>

#if defined(__x86_64__)
#include <cpuid.h>
#include <immintrin.h>
#elif defined(__aarch64__)
#include <sys/auxv.h>
#endif

namespace {

constexpr uint32_t kPolynomial = 0x04C11DB7;

// table[k][b]: the remainder of byte b followed by k zero bytes.
using Tables = std::array<std::array<uint32_t, 256>, 8>;

constexpr Tables MakeTables() {
  Tables tables{};
  for (uint32_t i = 0; i < 256; i++) {
    uint32_t crc = i << 24;
    for (int bit = 0; bit < 8; bit++) crc = (crc << 1) ^ ((crc & 0x80000000u) != 0 ? kPolynomial : 0);
    tables[0][i] = crc;
  }
  for (size_t k = 1; k < 8; k++)
    for (size_t i = 0; i < 256; i++)
      tables[k][i] = (tables[k - 1][i] << 8) ^ tables[0][tables[k - 1][i] >> 24];
  return tables;
}

constexpr Tables kTables = MakeTables();

inline uint32_t BigEndian32(const uint8_t* p) {
  return uint32_t{p[0]} << 24 | uint32_t{p[1]} << 16 | uint32_t{p[2]} << 8 | p[3];
}

}  // namespace

uint32_t Crc32ByByte(uint32_t crc, const uint8_t* data, size_t bytes) {
  for (size_t i = 0; i < bytes; i++) crc = (crc << 8) ^ kTables[0][(crc >> 24) ^ data[i]];
  return crc;
}

uint32_t Crc32BySlicing(uint32_t crc, const uint8_t* data, size_t bytes) {
  while (bytes >= 8) {
    const uint32_t high = BigEndian32(data) ^ crc;
    const uint32_t low = BigEndian32(data + 4);
    crc = kTables[7][high >> 24] ^ kTables[6][(high >> 16) & 0xff] ^ kTables[5][(high >> 8) & 0xff] ^
          kTables[4][high & 0xff] ^ kTables[3][low >> 24] ^ kTables[2][(low >> 16) & 0xff] ^
          kTables[1][(low >> 8) & 0xff] ^ kTables[0][low & 0xff];
    data += 8;
    bytes -= 8;
  }
  return Crc32ByByte(crc, data, bytes);
}

#if defined(__x86_64__)

namespace {

struct Features {
  bool clmul = false;
  bool wide_clmul = false;
};

// What __builtin_cpu_supports would say. That needs a part of the compiler's runtime which not every compiler brings.
Features ReadFeatures() {
  Features features;
  unsigned a = 0, b = 0, c = 0, d = 0;
  if (__get_cpuid(1, &a, &b, &c, &d) == 0) return features;
  features.clmul = (c & bit_PCLMUL) != 0 && (c & bit_SSSE3) != 0;
  if ((c & bit_OSXSAVE) == 0) return features;
  // The system must save the wide registers too: XCR0's bits for SSE and AVX.
  unsigned low = 0, high = 0;
  __asm__("xgetbv" : "=a"(low), "=d"(high) : "c"(0));
  constexpr unsigned kSaved = 0x06;
  if ((low & kSaved) != kSaved || __get_cpuid_count(7, 0, &a, &b, &c, &d) == 0) return features;
  features.wide_clmul = features.clmul && (b & bit_AVX2) != 0 && (c & bit_VPCLMULQDQ) != 0;
  return features;
}

const Features& ProcessorFeatures() {
  static const Features features = ReadFeatures();
  return features;
}

}  // namespace

bool HasClmul() { return ProcessorFeatures().clmul; }

namespace {

// x^n mod P: what a polynomial must be multiplied with to be moved up by n bits.
constexpr uint32_t PowerOfX(unsigned n) {
  uint32_t value = 1;
  for (unsigned i = 0; i < n; i++) value = (value << 1) ^ ((value & 0x80000000u) != 0 ? kPolynomial : 0);
  return value;
}

// For Fold: they move 16 bytes up by so many bits.
template <unsigned bits>
inline __m128i Keys() {
  constexpr uint32_t kHigh = PowerOfX(bits + 64), kLow = PowerOfX(bits);
  return _mm_set_epi64x(kHigh, kLow);
}

// Loads 16 bytes as a polynomial: the first byte holds the highest powers.
[[gnu::target("pclmul,ssse3")]] inline __m128i Load(const uint8_t* p) {
  const __m128i reverse = _mm_set_epi8(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15);
  return _mm_shuffle_epi8(_mm_loadu_si128(reinterpret_cast<const __m128i*>(p)), reverse);
}

// Moves `state` up by the distance that `keys` stand for and adds `next`. Each half is multiplied with a 32-bit
// constant, so a product has at most 96 bits.
[[gnu::target("pclmul,ssse3")]] inline __m128i Fold(__m128i state, __m128i keys, __m128i next) {
  return _mm_xor_si128(next, _mm_xor_si128(_mm_clmulepi64_si128(state, keys, 0x11),
                                           _mm_clmulepi64_si128(state, keys, 0x00)));
}

// The remainder of 16 bytes that fold the whole message so far, and of the less than 16 that are left of it.
[[gnu::target("pclmul,ssse3")]] inline uint32_t FinishClmul(__m128i state, const uint8_t* data, size_t bytes) {
  const __m128i reverse = _mm_set_epi8(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15);
  uint8_t rest[16];
  _mm_storeu_si128(reinterpret_cast<__m128i*>(rest), _mm_shuffle_epi8(state, reverse));
  return Crc32BySlicing(Crc32BySlicing(0, rest, sizeof rest), data, bytes);
}

}  // namespace

// Folding by carry-less multiplication: the message is reduced 64 bytes at a time to 16 bytes with the same remainder,
// and the tables finish those.
[[gnu::target("pclmul,ssse3")]] uint32_t Crc32ByClmul(uint32_t crc, const uint8_t* data, size_t bytes) {
  if (bytes < 128) return Crc32BySlicing(crc, data, bytes);
  const __m128i by512 = Keys<512>();
  const __m128i by128 = Keys<128>();
  __m128i a = _mm_xor_si128(Load(data), _mm_set_epi32(static_cast<int>(crc), 0, 0, 0));
  __m128i b = Load(data + 16);
  __m128i c = Load(data + 32);
  __m128i d = Load(data + 48);
  for (data += 64, bytes -= 64; bytes >= 64; data += 64, bytes -= 64) {
    a = Fold(a, by512, Load(data));
    b = Fold(b, by512, Load(data + 16));
    c = Fold(c, by512, Load(data + 32));
    d = Fold(d, by512, Load(data + 48));
  }
  a = Fold(Fold(Fold(a, by128, b), by128, c), by128, d);
  for (; bytes >= 16; data += 16, bytes -= 16) a = Fold(a, by128, Load(data));
  return FinishClmul(a, data, bytes);
}

bool HasWideClmul() { return ProcessorFeatures().wide_clmul; }

namespace {

#define DQLITE_WIDE [[gnu::target("avx2,vpclmulqdq,pclmul,ssse3")]]

// As Load and Fold, on twice 16 bytes at once. Not four times: many processors that have this lack AVX-512.
DQLITE_WIDE inline __m256i LoadWide(const uint8_t* p) {
  const __m128i reverse = _mm_set_epi8(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15);
  return _mm256_shuffle_epi8(_mm256_loadu_si256(reinterpret_cast<const __m256i*>(p)),
                             _mm256_broadcastsi128_si256(reverse));
}

DQLITE_WIDE inline __m256i FoldWide(__m256i state, __m256i keys, __m256i next) {
  return _mm256_xor_si256(next, _mm256_xor_si256(_mm256_clmulepi64_epi128(state, keys, 0x11),
                                                 _mm256_clmulepi64_epi128(state, keys, 0x00)));
}

}  // namespace

// As Crc32ByClmul, 128 bytes at a time.
DQLITE_WIDE uint32_t Crc32ByWideClmul(uint32_t crc, const uint8_t* data, size_t bytes) {
  if (bytes < 256) return Crc32ByClmul(crc, data, bytes);
  const __m256i by1024 = _mm256_broadcastsi128_si256(Keys<1024>());
  const __m256i by256 = _mm256_broadcastsi128_si256(Keys<256>());
  const __m128i by128 = Keys<128>();
  // The seed is added to the first four bytes, which are the highest of the first lane.
  __m256i a = _mm256_xor_si256(LoadWide(data), _mm256_set_epi32(0, 0, 0, 0, static_cast<int>(crc), 0, 0, 0));
  __m256i b = LoadWide(data + 32);
  __m256i c = LoadWide(data + 64);
  __m256i d = LoadWide(data + 96);
  for (data += 128, bytes -= 128; bytes >= 128; data += 128, bytes -= 128) {
    a = FoldWide(a, by1024, LoadWide(data));
    b = FoldWide(b, by1024, LoadWide(data + 32));
    c = FoldWide(c, by1024, LoadWide(data + 64));
    d = FoldWide(d, by1024, LoadWide(data + 96));
  }
  a = FoldWide(FoldWide(FoldWide(a, by256, b), by256, c), by256, d);
  __m128i last = Fold(_mm256_castsi256_si128(a), by128, _mm256_extracti128_si256(a, 1));
  for (; bytes >= 16; data += 16, bytes -= 16) last = Fold(last, by128, Load(data));
  return FinishClmul(last, data, bytes);
}

uint32_t Crc32(uint32_t crc, const uint8_t* data, size_t bytes) {
  if (HasWideClmul()) return Crc32ByWideClmul(crc, data, bytes);
  return HasClmul() ? Crc32ByClmul(crc, data, bytes) : Crc32BySlicing(crc, data, bytes);
}

#elif defined(__aarch64__)

namespace {

// In assembler, as each compiler wants other words for an intrinsic that not every processor has.
inline uint64_t Reflected(uint64_t word) {
  __asm__("rbit %0, %0" : "+r"(word));
  return word;
}

// CRC32X has our polynomial, but takes the lowest bit first: so it gets every bit in the opposite place. Not by carry-less
// multiplication, which a Raspberry Pi 4 lacks.
uint32_t Crc32ByInstruction(uint32_t crc, const uint8_t* data, size_t bytes) {
  uint64_t remainder = Reflected(crc) >> 32;
  for (uint64_t word; bytes >= sizeof word; data += sizeof word, bytes -= sizeof word) {
    std::memcpy(&word, data, sizeof word);
    __asm__ volatile(".arch_extension crc\n\tcrc32x %w0, %w0, %1" : "+r"(remainder) : "r"(Reflected(std::byteswap(word))));
  }
  return Crc32ByByte(static_cast<uint32_t>(Reflected(remainder) >> 32), data, bytes);
}

}  // namespace

uint32_t Crc32(uint32_t crc, const uint8_t* data, size_t bytes) {
  static const bool has_instruction = (getauxval(AT_HWCAP) & HWCAP_CRC32) != 0;
  return has_instruction ? Crc32ByInstruction(crc, data, bytes) : Crc32BySlicing(crc, data, bytes);
}

#else

uint32_t Crc32(uint32_t crc, const uint8_t* data, size_t bytes) { return Crc32BySlicing(crc, data, bytes); }

#endif
