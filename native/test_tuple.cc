// Tests of parameters and rows as bytes, and of their batches: client-protocol §4, §9.8, §17.
#include <algorithm>

#include "test_engine_support.h"
#include "tuple.h"

using engine::Outcome;

namespace {

std::string Hex(const tuple::Buffer& buffer) {
  static const char digits[] = "0123456789abcdef";
  std::string text;
  for (size_t i = 0; i < buffer.size(); i++) {
    if (i > 0 && i % 8 == 0) text += ' ';
    text += digits[buffer.data()[i] >> 4];
    text += digits[buffer.data()[i] & 15];
  }
  return text;
}

std::string RowsHex(engine::Connection& connection, const std::string& sql) {
  auto statement = Prepare(connection, sql);
  CHECK(statement != nullptr);
  std::string hex;
  for (;;) {
    const Outcome outcome = statement->Rows(4096);
    CHECK(outcome == Outcome::kDone || outcome == Outcome::kPart);
    if (!hex.empty()) hex += '\n';
    hex += Hex(connection.rows());
    if (outcome == Outcome::kDone) return hex;
  }
}

}  // namespace

TEST(ParametersAndRowsAreByteExact) {
  TestNode node;
  auto connection = node.Connect();
  CHECK(Exec(*connection, "CREATE TABLE t(i INTEGER, r REAL, s TEXT, b BLOB, d DATETIME, o BOOLEAN, x)").empty());
  auto insert = Prepare(*connection, "INSERT INTO t VALUES(?,?,?,?,?,?,?)");
  uint32_t values = 0;
  // client-protocol E6, E8
  CHECK(BindHex(*insert,
                "07010203040a0b05 feffffffffffffff 000000000000f83f 68c3a96c6c6f0000 0300000000000000 0102030000000000"
                "323032342d30312d 30322030333a3034 3a30352b30303a30 3000000000000000 0100000000000000 0000000000000000",
                0, 0, &values) == SQLITE_OK);
  CHECK(values == 7);
  CHECK(insert->Execute() == Outcome::kDone);
  node->Publish();
  node->Publish();
  CHECK(RowsHex(*connection, "SELECT * FROM t WHERE i = -2") ==
        "1500000007000000 0700000000000000 6900000000000000 7200000000000000 7300000000000000 6200000000000000 "
        "6400000000000000 6f00000000000000 7800000000000000 2143ba0500000000 feffffffffffffff 000000000000f83f "
        "68c3a96c6c6f0000 0300000000000000 0102030000000000 323032342d30312d 30322030333a3034 3a30352b30303a30 "
        "3000000000000000 0100000000000000 0000000000000000 ffffffffffffffff");
  // E7, E9: schema 1
  CHECK(BindHex(*insert,
                "0700000001050304 010b020000000000 0700000000000000 0000000000000000 3132333435363738 0000000000000000"
                "0800000000000000 3132333435363738 00f1536500000000 0500000000000000 0000000000000440",
                1, 0, &values) == SQLITE_OK);
  CHECK(insert->Execute() == Outcome::kDone);
  node->Publish();
  CHECK(RowsHex(*connection, "SELECT * FROM t WHERE i = 7").contains("5143b90200000000 0700000000000000"));
  // E10: NULL in typed columns
  CHECK(Exec(*connection, "INSERT INTO t(i) VALUES(9)").empty());
  node->Publish();
  CHECK(RowsHex(*connection, "SELECT d FROM t WHERE i = 9") ==
        "0500000007000000 0100000000000000 6400000000000000 0a00000000000000 0000000000000000 ffffffffffffffff");
  CHECK(RowsHex(*connection, "SELECT o FROM t WHERE i = 9") ==
        "0500000007000000 0100000000000000 6f00000000000000 0b00000000000000 0000000000000000 ffffffffffffffff");
  // E12
  CHECK(RowsHex(*connection, "SELECT i FROM t WHERE 0") ==
        "0300000007000000 0100000000000000 6900000000000000 ffffffffffffffff");
  CHECK(RowsHex(*connection, "DELETE FROM t WHERE i = 9") == "0200000007000000 0000000000000000 ffffffffffffffff");
  // What C dqlite aborts on: values that do not fit the declared type go with their plain code.
  CHECK(Exec(*connection, "INSERT INTO t(i, d, o) VALUES(20, 1.5, 'abc'), (21, x'00', 2.5)").empty());
  while (node->Publish()) {
  }
  CHECK(RowsHex(*connection, "SELECT d, o FROM t WHERE i = 20").contains(" 3200000000000000 "));
  CHECK(RowsHex(*connection, "SELECT d, o FROM t WHERE i = 21").contains(" 2400000000000000 "));
  // A text is cut at a NUL.
  CHECK(Query(*connection, "SELECT 'ab'||char(0)||'cd'") == "ab\n");
}

TEST(SeventeenColumnsTakeTwoHeaderWords) {
  TestNode node;
  auto connection = node.Connect();
  const std::string hex = RowsHex(*connection, "SELECT 1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1");
  CHECK(hex.contains(" 1111111111111111 0100000000000000 0100000000000000 "));
}

TEST(BatchesEndAtAPageAndHaveARow) {
  TestNode node;
  auto connection = node.Connect();
  const std::string numbers = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 255) SELECT n FROM c";
  auto statement = Prepare(*connection, numbers);
  CHECK(statement->Rows(65536) == Outcome::kPart);  // E13
  CHECK(connection->rows().size() == 8 + 513 * 8);
  CHECK(Hex(connection->rows()).substr(0, 16) == "0102000007000000");
  CHECK(statement->Rows(65536) == Outcome::kDone);
  CHECK(Hex(connection->rows()) == "0300000007000000 0100000000000000 6e00000000000000 ffffffffffffffff");
  // Names alone fill the page.
  std::string wide = "SELECT 1";
  for (int i = 2; i <= 600; i++) wide += "," + std::to_string(i);
  wide += " UNION ALL SELECT 1";
  for (int i = 2; i <= 600; i++) wide += "," + std::to_string(i);
  auto two = Prepare(*connection, wide);
  std::string rows;
  CHECK(two->Rows(65536) == Outcome::kPart);
  FormatRows(connection->rows(), &rows);
  CHECK(std::ranges::count(rows, '\n') == 1);
  CHECK(two->Rows(65536) == Outcome::kDone);
  // One huge row.
  auto blob = Prepare(*connection, "SELECT zeroblob(10000) AS b");
  CHECK(blob->Rows(65536) == Outcome::kPart);
  CHECK(connection->rows().size() == 10048);
}

TEST(AFailureLeavesNoPartialRows) {
  TestNode node;
  auto connection = node.Connect();
  auto statement = Prepare(*connection, "SELECT 1,2,3,4,abs(-9223372036854775807-1)");  // E16
  CHECK(statement->Rows(65536) == Outcome::kError);
  CHECK(connection->rows().size() == 0);
  CHECK(connection->error().code == 1);
  CHECK(connection->error().message == "integer overflow");
}

TEST(ParametersFollowTheRules) {
  TestNode node;
  auto connection = node.Connect();
  auto statement = Prepare(*connection, "SELECT ?, ?");
  uint32_t values = 0;
  std::string rows;
  auto row = [&] {
    rows.clear();
    CHECK(statement->Rows(65536) == Outcome::kDone);
    FormatRows(connection->rows(), &rows);
    return rows;
  };
  CHECK(BindHex(*statement, "0201010000000000 0100000000000000 0200000000000000", 0, 0, &values) == SQLITE_OK);
  CHECK(row() == "1|2\n");
  CHECK(BindHex(*statement, "", 0, 0, &values) == SQLITE_OK && values == 0);
  CHECK(row() == "NULL|NULL\n");  // bindings do not stay
  CHECK(BindHex(*statement, "0101000000000000 0100000000000000", 0, 0, &values) == SQLITE_OK && values == 1);
  CHECK(row() == "1|NULL\n");
  CHECK(BindHex(*statement, "0301010100000000 0100000000000000 0200000000000000 0300000000000000", 0, 0, &values) ==
        SQLITE_OK);
  CHECK(values == 3);
  CHECK(row() == "1|2\n");
  CHECK(BindHex(*statement, "0301010100000000 0100000000000000 0200000000000000 0300000000000000", 0, 2, &values) ==
        SQLITE_OK);
  CHECK(row() == "3|NULL\n");
  CHECK(BindHex(*statement, "0000000000000000", 0, 0, &values) == SQLITE_OK && values == 0);
  CHECK(BindHex(*statement, "0109000000000000 0100000000000000", 0, 0, &values) == tuple::kMalformed);  // UNIXTIME
  CHECK(BindHex(*statement, "0107000000000000 0100000000000000", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0101000000000000", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0103000000000000 6161616161616161", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0104000000000000 0900000000000000 6161616161616161", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0104000000000000 ffffffffffffffff 6161616161616161", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "ffffffff00000000 0100000000000000", 1, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "0b0b", 0, 0, &values) == tuple::kMalformed);
  CHECK(BindHex(*statement, "020b0b0000000000 0000000000000000 0500000000000000", 0, 0, &values) == SQLITE_OK);
  CHECK(row() == "0|1\n");
  CHECK(BindHex(*statement, "0104000000000000 0000000000000000", 0, 0, &values) == SQLITE_OK);
  CHECK(row() == "blob0|NULL\n");
}

TEST(RandomTuplesAreNeverReadBeyond) {
  TestNode node;
  auto connection = node.Connect();
  auto statement = Prepare(*connection, "SELECT ?, ?, ?, ?, ?, ?");
  TestRandom random(7);
  const uint8_t codes[] = {1, 2, 3, 4, 5, 9, 10, 11};
  int good = 0;
  for (int round = 0; round < 200000; round++) {
    // The exact size, so that ASan sees one byte too much.
    const size_t bytes = random.Below(96);
    std::unique_ptr<uint8_t[]> body(new uint8_t[bytes]);
    for (size_t i = 0; i < bytes; i++) body[i] = random.Below(3) == 0 ? static_cast<uint8_t>(random.Next()) : 0;
    const int schema = static_cast<int>(random.Below(2));
    if (bytes > 12 && random.Below(4) != 0) {
      const uint32_t count = random.Below(7);
      body[0] = static_cast<uint8_t>(count);
      if (schema == 1) body[1] = body[2] = body[3] = 0;
      for (uint32_t i = 0; i < count; i++) body[(schema == 1 ? 4 : 1) + i] = codes[random.Below(sizeof codes)];
    }
    uint32_t values = 0;
    const size_t offset = random.Below(8) == 0 ? random.Below(static_cast<uint32_t>(bytes) + 1) : 0;
    if (statement->Bind(body.get(), bytes, offset, schema, random.Below(4), &values) == SQLITE_OK) {
      good++;
      if (random.Below(50) == 0) CHECK(statement->Rows(65536) == Outcome::kDone);
    }
  }
  CHECK(good > 1000);
}

TEST(TheNextStatementOfATextLooksOnlyAtItsOwnValues) {
  TestNode node;
  auto connection = node.Connect();
  auto one = Prepare(*connection, "SELECT ?"), none = Prepare(*connection, "SELECT 0");
  // A text of two words, and three integers.
  std::vector<uint8_t> body =
      FromHex("0403010101000000 6161616161616161 6100000000000000 0200000000000000 0300000000000000 0400000000000000");
  const auto run = [&](engine::Statement& statement, uint32_t skip) -> std::string {
    uint32_t values = 0;
    if (statement.Bind(body.data(), body.size(), 0, 0, skip, &values) != SQLITE_OK) return "refused";
    CHECK(values == 4 && statement.Rows(4096) == engine::Outcome::kDone);
    std::string rows;
    FormatRows(connection->rows(), &rows);
    return rows;
  };
  CHECK(run(*one, 0) == "aaaaaaaaa\n");
  body[1] = body[4] = 99;  // no such type: who looks at the first or the last value refuses
  CHECK(run(*one, 1) == "2\n" && run(*none, 2) == "0\n" && run(*one, 2) == "3\n");
  CHECK(run(*one, 0) == "refused" && run(*one, 3) == "refused");
}
