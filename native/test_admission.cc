// Tests of when jobs may start, on two processors, by times that are made up.
#include <algorithm>
#include <vector>

#include "admission.h"
#include "native_test.h"

using namespace std::chrono_literals;

namespace {

using Duration = Admission::Clock::duration;
constexpr Admission::Shape kReport = 1, kOther = 2;

struct Machine {
  Admission admission{2, 10ms};
  Admission::Clock::time_point now{1h};

  Duration WaitOf(Admission::Shape shape) const { return std::max(admission.EarliestStart(shape, now), now) - now; }
  Admission::Ticket Start(Admission::Shape shape) { return admission.Start(shape, now += WaitOf(shape)); }
  // Until so many have started, of which none ends.
  Duration TimeToStart(int count, Admission::Shape shape) {
    const auto before = now;
    for (int i = 0; i < count; i++) Start(shape);
    return now - before;
  }
};

}  // namespace

TEST(HeavyJobsStartTheMoreSlowlyTheMoreOfThemRun) {
  Machine machine;
  for (const Duration pause : {0ms, 10ms, 40ms, 160ms, 640ms, 2560ms}) CHECK(machine.TimeToStart(2, kReport) == pause);
  CHECK(machine.TimeToStart(1024, kReport) > 24h);  // nothing overflows
}

TEST(OnlyAJobOfAShapeThatRunsAndIsNotKnownToBeLightWaitsForHeavyOnes) {
  Machine machine;
  machine.TimeToStart(12, kReport);
  CHECK(machine.TimeToStart(6, Admission::kNeverHeavy) == 30ms);
  CHECK(machine.WaitOf(kOther) == 10ms);
  const Admission::Ticket first = machine.Start(kOther);
  CHECK(machine.WaitOf(kOther) > 10s);
  machine.admission.End(first, Admission::kLightMax);
  const Admission::Ticket second = machine.Start(kOther);
  CHECK(machine.TimeToStart(4, kOther) == 20ms);
  machine.admission.End(second, Admission::kLightMax + 1ms);  // its table has grown
  CHECK(machine.WaitOf(kOther) > 10s);
}

TEST(ALightShapeIsHeavyWhileOneOfItRunsLong) {
  Machine machine;
  machine.admission.End(machine.Start(kReport), 1ms);
  CHECK(machine.TimeToStart(20, kReport) == 90ms);
  CHECK(machine.TimeToStart(6, kReport) > 10s);
}

TEST(JobsThatNeedNotWaitPutOffNoneThatMust) {
  Machine machine;
  for (Admission::Shape shape = kReport; shape <= 20; shape++) machine.Start(shape);
  CHECK(machine.WaitOf(kReport) == 10ms);
}

TEST(UnderAnyDemandHeavyJobsEndSoonAndNoProcessorIsIdle) {
  struct Running {
    Admission::Ticket ticket;
    Duration left;
  };
  for (const Duration cost : {200ms, 1000ms, 2000ms}) {
    Machine machine;
    std::vector<Running> running;
    int ended = 0;
    for (const auto end = machine.now + 30 * cost; machine.now < end; machine.now += 5ms) {
      while (running.size() < 64 && machine.WaitOf(kReport) == 0s) running.push_back({machine.Start(kReport), cost});
      CHECK(running.size() >= 2);
      const Duration share = Duration(2 * 5ms) / running.size();
      ended += static_cast<int>(std::erase_if(running, [&](Running& job) {
        CHECK(machine.now - *job.ticket.start < 6 * cost);  // with all 64 it would be 32
        if ((job.left -= share) > 0s) return false;
        machine.admission.End(job.ticket, cost);
        return true;
      }));
    }
    CHECK(ended >= 50);
  }
}
