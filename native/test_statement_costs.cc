// Shapes, and which of them are kept. Times are made up.
#include <string>

#include "native_test.h"
#include "statement_costs.h"

namespace {

using engine::StatementCosts;
using std::chrono::microseconds;
using std::chrono::minutes;

uint64_t Shape(const std::string& sql) { return StatementCosts::ShapeOf("app", sql.c_str()); }

void Run(StatementCosts* costs, const std::string& sql, microseconds time, minutes now = {}) {
  costs->Add(Shape(sql), "app", sql.c_str(),
             {.ended = StatementCosts::Clock::time_point(now), .time = time, .time_of_run = time, .ends_run = true});
}

}  // namespace

TEST(TextsThatDifferInValuesAloneHaveOneShape) {
  const uint64_t shape = Shape("SELECT a FROM t WHERE b IN (?) AND c = 'x'");
  CHECK(shape == Shape("SELECT a /* why */ FROM t\n WHERE b IN (1, -2.5, x'00', NULL, :b) AND c='it''s'; -- end"));
  CHECK(shape != Shape("SELECT a FROM t WHERE b IN (?) AND c > 'x'"));
  CHECK(shape != Shape("SELECT a FROM u WHERE b IN (?) AND c = 'x'"));
  CHECK(Shape("SELECT a, bc") != Shape("SELECT ab, c"));
  CHECK(StatementCosts::ShapeOf("one", "SELECT 1") != StatementCosts::ShapeOf("two", "SELECT 1"));
  const std::string longer(StatementCosts::kSqlBytesMax, 'x');
  CHECK(Shape("INSERT INTO t VALUES (1, 'x'), (2, 'y')") == Shape("INSERT INTO t VALUES (1, '" + longer + "')"));
}

TEST(AFloodOfRareShapesIsBoundedAndKeepsOutNoneThatIsCheapAndFrequent) {
  StatementCosts costs;
  for (int i = 0; i < 5000; i++) {
    Run(&costs, "SELECT c" + std::to_string(i), microseconds(100));
    if (i >= 1000) Run(&costs, "SELECT frequent", microseconds(10));
  }
  const auto all = costs.Heaviest(10000);
  CHECK(all.size() == StatementCosts::kShapesMax);
  CHECK(all[0]->sql == "SELECT frequent" && all[0]->runs > 3000 && all[0]->total == all[0]->runs * microseconds(10));
}

TEST(WhatIsHeavyNowComesBeforeWhatWasHeavierLongAgo) {
  StatementCosts costs;
  Run(&costs, "SELECT old", microseconds(1000));
  Run(&costs, "SELECT new", microseconds(100), minutes(1));
  CHECK(costs.Heaviest(1)[0]->sql == "SELECT old");
  Run(&costs, "SELECT new", microseconds(100), minutes(4));
  CHECK(costs.Heaviest(2)[0]->sql == "SELECT new");
  CHECK(costs.Heaviest(2)[1]->total == microseconds(1000));
}
