// See test_support.h.
#include "test_support.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstring>
#include <filesystem>

#include "tuple.h"

using engine::Outcome;

TestPageFile::TestPageFile(uint64_t memory_pages_max, vfs::PageFile::Writer writer)
    : given_(vfs::PageFile::CreateIn(std::filesystem::temp_directory_path())), real_(dup(given_)) {
  CHECK(given_ >= 0 && real_ >= 0);
  file = std::make_shared<vfs::PageFile>(given_, memory_pages_max * wal::kPageBytes, std::move(writer));
}

TestPageFile::~TestPageFile() { close(real_); }

void TestPageFile::Replace(const char* path, int flags) const {
  const int other = open(path, flags);
  CHECK(dup2(other, given_) == given_);
  close(other);
}

void TestPageFile::Mend() const { CHECK(dup2(real_, given_) == given_); }

uint64_t TestPageFile::UsedBytes() const {
  struct stat status;
  CHECK(fstat(real_, &status) == 0);
  return static_cast<uint64_t>(status.st_blocks) * 512;
}

uint64_t TestPageFile::Length() const { return static_cast<uint64_t>(lseek(real_, 0, SEEK_END)); }

void FormatRows(const tuple::Buffer& message, std::string* out) {
  const uint8_t* p = message.data() + 8;
  const uint8_t* end = message.data() + message.size();
  auto word = [&p, end] {
    CHECK(end - p >= 8);
    uint64_t value;
    std::memcpy(&value, p, 8);
    p += 8;
    return value;
  };
  auto text = [&p] {
    const std::string value(reinterpret_cast<const char*>(p));
    p += (value.size() + 8) / 8 * 8;
    return value;
  };
  const uint64_t columns = word();
  for (uint64_t i = 0; i < columns; i++) text();
  for (;;) {
    uint64_t marker;
    std::memcpy(&marker, p, 8);
    if (marker == tuple::kDoneMarker || marker == tuple::kPartMarker) break;
    const uint8_t* codes = p;
    p += ((columns + 1) / 2 + 7) / 8 * 8;
    for (uint64_t i = 0; i < columns; i++) {
      const int code = i % 2 == 0 ? codes[i / 2] & 15 : codes[i / 2] >> 4;
      if (i > 0) *out += '|';
      if (code == 3 || code == 10) {
        *out += text();
      } else if (code == 4) {
        const uint64_t bytes = word();
        *out += "blob" + std::to_string(bytes);
        p += (bytes + 7) / 8 * 8;
      } else if (code == 5) {
        word();
        *out += "NULL";
      } else {
        *out += std::to_string(static_cast<int64_t>(word()));
      }
    }
    *out += '\n';
  }
  CHECK(p + 8 == end);
}

std::string Query(engine::Connection& connection, const std::string& sql) {
  auto statement = Prepare(connection, sql);
  if (statement == nullptr) return "error: " + connection.error().message;
  std::string rows;
  for (;;) {
    switch (statement->Rows(65536)) {
      case Outcome::kPart:
        FormatRows(connection.rows(), &rows);
        break;
      case Outcome::kDone:
        FormatRows(connection.rows(), &rows);
        return rows;
      default:
        return "error: " + connection.error().message;
    }
  }
}
