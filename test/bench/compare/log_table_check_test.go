package compare

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

// fakeTB is a testing.TB whose cleanup, log and failures can be inspected.
type fakeTB struct {
	testing.TB
	end    func()
	log    string
	failed bool
}

func (s *fakeTB) Cleanup(f func())                { s.end = f }
func (s *fakeTB) Failed() bool                    { return s.failed }
func (s *fakeTB) Logf(format string, args ...any) { s.log += fmt.Sprintf(format, args...) }
func (s *fakeTB) Errorf(string, ...any)           { s.failed = true }

func TestMissedGoalIsLoggedWithoutFailingTheTest(t *testing.T) {
	s := &fakeTB{TB: t}
	f := newMetricTable(s, "a")
	f.add("idle", 2.45, "%").atMost(2)
	f.add("rate", 84_321, "").atLeast(50_000)
	f.addPair("time", 1, 4, "s").atMost(0.5).oursAtMost(5)
	f.addPair("nothing measured", 0, 0, "s").atLeast(1)
	s.end()
	want := `a:
| figure | Karst | Kafka | ratio | goal |
|---|---|---|---|---|
| idle | 2.45 % | | | ≤ 2 %: **missed** |
| rate | 84,300 | | | ≥ 50,000 |
| time | 1.00 s | 4.00 s | 0.25 | ≤ 0.5; ≤ 5 s |
| nothing measured | 0 s | 0 s | NaN | ≥ 1: **missed** |
`
	if s.log != want || s.failed {
		t.Errorf("failed is %v, and the log:\n%s", s.failed, s.log)
	}
}

func TestLogReportsAFailedRun(t *testing.T) {
	s := &fakeTB{TB: t}
	newMetricTable(s, "new").add("start", 44, "ms")
	s.Errorf("the broker has ended")
	s.end()
	if !strings.HasSuffix(s.log, "| start | 44.0 ms | |\n\nThis measurement ended with an error.\n") {
		t.Error(s.log)
	}
}

func TestNumberFormatting(t *testing.T) {
	for v, want := range map[float64]string{
		0: "0", 0.00314: "0.0031", 0.1: "0.10", 0.996: "1.0", 1: "1.00", 9.996: "10.0", 562.4: "562",
		999.6: "1,000", 2_865_936: "2,870,000", -1.5: "-1.50", math.Inf(1): "+Inf",
	} {
		if got := digits(v); got != want {
			t.Errorf("%v is written as %s, want %s", v, got, want)
		}
	}
}
