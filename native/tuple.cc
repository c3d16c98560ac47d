// See tuple.h.
#include "tuple.h"

#include <utility>

#include "sqlite/additions.h"

namespace tuple {

namespace {

// Value type codes (client-protocol §4.1).
enum Code : uint8_t {
  kInteger = 1,
  kFloat = 2,
  kText = 3,
  kBlob = 4,
  kNull = 5,
  kUnixTime = 9,
  kIso8601 = 10,
  kBoolean = 11,
};

constexpr size_t Pad8(size_t n) { return (n + 7) & ~static_cast<size_t>(7); }

uint64_t GetWord(const uint8_t* p) {
  uint64_t word;
  std::memcpy(&word, p, 8);
  return word;
}

}  // namespace

// ------------------------------------------------------------------------------------------------- buffer

bool Buffer::Grow(size_t bytes) {
  if (bytes > kBytesMax - size_) {
    failed_ = true;
    return false;
  }
  size_t capacity = capacity_ < 8192 ? 8192 : capacity_ * 2;
  if (capacity < size_ + bytes) capacity = size_ + bytes;
  if (capacity > kBytesMax) capacity = kBytesMax;
  void* data = sql_memory::Reallocate(data_, capacity);
  if (data == nullptr) {
    failed_ = true;
    return false;
  }
  data_ = static_cast<uint8_t*>(data);
  capacity_ = capacity;
  return true;
}

void Buffer::Shrink(size_t bytes_max) {
  if (capacity_ <= 2 * bytes_max) return;
  sql_memory::Free(data_);
  data_ = nullptr;
  size_ = capacity_ = 0;
}

void Buffer::AppendText(const char* text, size_t bytes) {
  const size_t padded = Pad8(bytes + 1);
  uint8_t* place = Extend(padded);
  if (place == nullptr) return;
  std::memset(place + padded - 8, 0, 8);
  if (bytes > 0) std::memcpy(place, text, bytes);
}

void Buffer::AppendBlob(const void* blob, size_t bytes) {
  AppendWord(bytes);
  const size_t padded = Pad8(bytes);
  uint8_t* place = Extend(padded);
  if (place == nullptr || padded == 0) return;
  std::memset(place + padded - 8, 0, 8);
  std::memcpy(place, blob, bytes);
}

// ------------------------------------------------------------------------------------------------- parameters

namespace {

struct Extent {
  size_t bytes = SIZE_MAX;  // in the tuple; more than are left: it is malformed
  size_t length = 0;        // of a text or a blob
};

Extent ExtentOf(uint8_t code, const uint8_t* value, size_t left) {
  if (left < 8) return {};  // every value takes at least a word
  switch (code) {
    case kInteger:
    case kBoolean:
    case kFloat:
    case kNull:
      return {8};
    case kText:
    case kIso8601: {
      const size_t length = strnlen(reinterpret_cast<const char*>(value), left);
      return {Pad8(length + 1), length};
    }
    case kBlob: {
      const uint64_t length = GetWord(value);
      return length > left ? Extent{} : Extent{8 + Pad8(length), length};
    }
    default:
      return {};  // UNIXTIME is for answers only
  }
}

void BindNull(sqlite3_stmt* statement, int index) {
  if (dqlite_is_planned_for(statement, index, SQLITE_NULL, nullptr, 0) == 0) sqlite3_bind_null(statement, index);
}

int BindValue(sqlite3_stmt* statement, int index, uint8_t code, const uint8_t* value, size_t length) {
  const uint64_t word = code == kBoolean ? GetWord(value) != 0 : GetWord(value);
  const auto stays = [&](int type, const void* bytes) { return dqlite_is_planned_for(statement, index, type, bytes, length) != 0; };
  switch (code) {
    case kInteger:
    case kBoolean:
      return stays(SQLITE_INTEGER, &word) ? SQLITE_OK : sqlite3_bind_int64(statement, index, static_cast<sqlite3_int64>(word));
    case kFloat: {
      double real;
      std::memcpy(&real, &word, 8);
      return stays(SQLITE_FLOAT, &real) ? SQLITE_OK : sqlite3_bind_double(statement, index, real);
    }
    case kText:
    case kIso8601:
      if (stays(SQLITE_TEXT, value)) return SQLITE_OK;
      return sqlite3_bind_text64(statement, index, reinterpret_cast<const char*>(value), length, SQLITE_TRANSIENT, SQLITE_UTF8);
    case kBlob:
      return stays(SQLITE_BLOB, value + 8) ? SQLITE_OK : sqlite3_bind_blob64(statement, index, value + 8, length, SQLITE_TRANSIENT);
    default:
      BindNull(statement, index);
      return SQLITE_OK;
  }
}

// Not all are cleared first: a program that depends on one of them would be compiled again at each run.
void ClearAfter(sqlite3_stmt* statement, int bound) {
  for (int index = sqlite3_bind_parameter_count(statement); index > bound; index--) BindNull(statement, index);
}

}  // namespace

// Schema 0: 0 count, uint8 · 1 codes, one byte each · zeros to 8 · values.
// Schema 1: 0 count, uint32 · 4 codes · zeros to 8 · values.
int Bind(sqlite3_stmt* statement, const uint8_t* body, size_t bytes, size_t offset, int schema, uint32_t skip,
         uint32_t* values, Position* position, size_t bytes_max) {
  const Position before = std::exchange(*position, {});
  *values = 0;
  if (offset > bytes) return kMalformed;
  const int parameters = sqlite3_bind_parameter_count(statement);
  if (offset == bytes) {
    ClearAfter(statement, 0);
    return SQLITE_OK;
  }

  const uint8_t* p = body + offset;
  size_t left = bytes - offset;
  const size_t count_bytes = schema == 0 ? 1 : 4;
  if (left < count_bytes) return kMalformed;
  uint32_t count = p[0];
  if (schema != 0) std::memcpy(&count, p, 4);
  if (count > left) return kMalformed;  // a code each: also keeps the sum below from overflowing
  const size_t header = Pad8(count_bytes + count);
  if (header > left) return kMalformed;
  const uint8_t* codes = p + count_bytes;
  p += header;
  left -= header;

  Position next{p, left};
  const bool goes_on = skip > 0 && before.values == skip && before.tuple == p && before.tuple_bytes == left;
  if (goes_on) next = before;
  p += next.bytes;
  left -= next.bytes;
  size_t own_bytes = 0;
  int bound = 0;
  for (uint32_t i = next.values; i < count; i++) {
    const bool wanted = i >= skip && i - skip < static_cast<uint32_t>(parameters);
    if (goes_on && !wanted) break;
    const Extent extent = ExtentOf(codes[i], p, left);
    if (extent.bytes > left) return kMalformed;
    if (wanted && (own_bytes += extent.bytes) <= bytes_max) {
      const int rc = BindValue(statement, ++bound, codes[i], p, extent.length);
      if (rc != SQLITE_OK) return rc;
    }
    p += extent.bytes;
    left -= extent.bytes;
    if (wanted) {
      next.values = i + 1;
      next.bytes = next.tuple_bytes - left;
    }
  }
  ClearAfter(statement, bound);
  const bool is_bound = own_bytes <= bytes_max;
  *position = is_bound ? next : before;
  *values = count;
  return is_bound ? SQLITE_OK : kUnbound;
}

// ------------------------------------------------------------------------------------------------- rows

Columns::Kind Columns::KindOf(const char* declared_type) {
  if (declared_type == nullptr) return Kind::kPlain;
  for (const char* name : {"DATETIME", "DATE", "TIMESTAMP"}) {
    if (sqlite3_stricmp(declared_type, name) == 0) return Kind::kDate;
  }
  return sqlite3_stricmp(declared_type, "BOOLEAN") == 0 ? Kind::kBoolean : Kind::kPlain;
}

void Columns::Clear() {
  std::vector<Kind>().swap(kinds_);
  std::string().swap(prefix_);
}

void Columns::Load(sqlite3_stmt* statement) {
  const int count = sqlite3_column_count(statement);
  Clear();
  const uint64_t word = static_cast<uint64_t>(count);
  prefix_.assign(reinterpret_cast<const char*>(&word), 8);
  for (int i = 0; i < count; i++) {
    kinds_.push_back(KindOf(sqlite3_column_decltype(statement, i)));
    const char* name = sqlite3_column_name(statement, i);
    if (name != nullptr) prefix_.append(name);
    prefix_.resize(Pad8(prefix_.size() + 1));
  }
}

// A row: 4-bit codes, low nibble first, zeros to 8 · the values (§4.3). Which code: §4.4; a value whose storage class
// does not fit its column's declared type goes with its plain code.
bool Columns::AppendRow(sqlite3_stmt* statement, bool plain_nulls, Buffer* out) const {
  const size_t count = kinds_.size();
  const size_t header_bytes = Pad8((count + 1) / 2);
  const size_t header_at = out->size();
  uint8_t* header = out->Extend(header_bytes);
  if (header == nullptr) return true;
  std::memset(header, 0, header_bytes);
  for (size_t i = 0; i < count; i++) {
    const int column = static_cast<int>(i);
    const Kind kind = kinds_[i];
    uint8_t code = kNull;
    switch (sqlite3_column_type(statement, column)) {
      case SQLITE_INTEGER:
        code = kind == Kind::kDate ? kUnixTime : kind == Kind::kBoolean ? kBoolean : kInteger;
        out->AppendWord(static_cast<uint64_t>(sqlite3_column_int64(statement, column)));
        break;
      case SQLITE_FLOAT: {
        const double value = sqlite3_column_double(statement, column);
        code = kFloat;
        out->Append(&value, 8);
        break;
      }
      case SQLITE_TEXT: {
        const char* text = reinterpret_cast<const char*>(sqlite3_column_text(statement, column));
        if (text == nullptr) return false;
        const size_t bytes = static_cast<size_t>(sqlite3_column_bytes(statement, column));
        // An empty one of that code is read as NULL.
        code = kind == Kind::kDate && !(plain_nulls && text[0] == 0) ? kIso8601 : kText;
        out->AppendText(text, strnlen(text, bytes));  // a NUL inside ends it
        break;
      }
      case SQLITE_BLOB: {
        const void* blob = sqlite3_column_blob(statement, column);
        const size_t bytes = static_cast<size_t>(sqlite3_column_bytes(statement, column));
        if (blob == nullptr && bytes > 0) return false;
        code = kBlob;
        out->AppendBlob(blob, bytes);
        break;
      }
      default:  // NULL: an empty text and false in typed columns, as C dqlite's clients expect
        if (!plain_nulls) code = kind == Kind::kDate ? kIso8601 : kind == Kind::kBoolean ? kBoolean : kNull;
        out->AppendWord(0);
        break;
    }
    if (out->failed()) return true;
    uint8_t* place = out->data() + header_at + i / 2;
    *place = static_cast<uint8_t>(*place | (i % 2 == 0 ? code : code << 4));
  }
  return true;
}

void BeginMessage(Buffer* out) {
  out->Clear();
  out->AppendWord(0);
}

void EndRows(Buffer* out, uint64_t marker) {
  out->AppendWord(marker);
  EndMessage(out, kRowsType);
}

void EndMessage(Buffer* out, uint8_t type) {
  if (out->failed()) return;
  const uint32_t words = static_cast<uint32_t>((out->size() - kHeaderBytes) / 8);
  uint8_t* header = out->data();
  std::memset(header, 0, kHeaderBytes);
  std::memcpy(header, &words, 4);
  header[4] = type;
}

}  // namespace tuple
