// Helpers of the tests of statements: parameters from hex digits, and SQL on a thread as on a worker.
#pragma once

#include <string>
#include <thread>
#include <vector>

#include "test_support.h"

inline std::vector<uint8_t> FromHex(const std::string& hex) {
  std::vector<uint8_t> bytes;
  std::string digits;
  for (const char c : hex) {
    if (c != ' ' && c != '\n') digits += c;
  }
  for (size_t i = 0; i < digits.size(); i += 2) bytes.push_back(static_cast<uint8_t>(std::stoi(digits.substr(i, 2), nullptr, 16)));
  return bytes;
}

inline int BindHex(engine::Statement& statement, const std::string& hex, int schema, uint32_t skip, uint32_t* values) {
  const std::vector<uint8_t> bytes = FromHex(hex);
  return statement.Bind(bytes.data(), bytes.size(), 0, schema, skip, values);
}

// As executeOnWorker of the binding: Run and End on another thread.
inline engine::Outcome OnThread(engine::Statement& statement, engine::Use use, size_t batch_bytes = 65536) {
  if (!statement.Begin(use, true)) return engine::Outcome::kError;
  statement.connection()->set_busy(true);
  engine::Outcome outcome = engine::Outcome::kError;
  std::thread worker([&] { outcome = statement.End(statement.Run(true, batch_bytes)); });
  worker.join();
  statement.connection()->set_busy(false);
  return statement.Finish(outcome);
}

inline std::string ExecOnThread(engine::Connection& connection, const std::string& sql) {
  auto statement = Prepare(connection, sql);
  if (statement == nullptr) return connection.error().message;
  switch (OnThread(*statement, engine::Use::kExecute)) {
    case engine::Outcome::kDone:
      return "";
    case engine::Outcome::kRow:
      return "row";
    default:
      return connection.error().message;
  }
}

inline std::string QueryOnThread(engine::Connection& connection, const std::string& sql) {
  auto statement = Prepare(connection, sql);
  if (statement == nullptr) return "error: " + connection.error().message;
  std::string rows;
  for (;;) {
    const engine::Outcome outcome = OnThread(*statement, engine::Use::kRows);
    if (outcome != engine::Outcome::kPart && outcome != engine::Outcome::kDone) return "error: " + connection.error().message;
    FormatRows(connection.rows(), &rows);
    if (outcome == engine::Outcome::kDone) return rows;
  }
}

// A budget that nothing else of a test uses up, and a schema that is large for it. Each copy of it takes memory that is counted.
constexpr int kLargeSchemaBudgetMs = 100;
inline void MakeSchemaLarge(engine::Connection& connection) {
  CHECK(ExecOnThread(connection, "CREATE VIEW padding AS SELECT '" + std::string(4 << 20, 'x') + "'").empty());
}
inline int64_t SqlMegabytes(const TestNode& node) { return node.vfs()->memory()->bytes >> 20; }
