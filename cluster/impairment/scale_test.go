package impairment

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// zoneFault is a fault on the links between rack 0 and the other two.
type zoneFault struct {
	name   string
	report PeerReport
}

var zoneFaults = []zoneFault{
	{"packet-loss", PeerReport{Responding: true, Lost: 6, RoundTrip: time.Millisecond}},
	{"distance", PeerReport{Responding: true, RoundTrip: 100 * time.Millisecond}},
	{"cut", PeerReport{Silent: true}},
}

// ticker returns a function that advances the clock and runs a Detector on brokers in three racks.
// The Detector has seen the cluster healthy, and gets reports of the fault from then on.
func (f zoneFault) ticker(brokers int) func() State {
	c, detector, now := ClusterMetadata{Self: 1, Voters: []id{1, 2, 3}}, NewDetector(), time.Unix(1e9, 0)
	for n := id(1); int(n) <= brokers; n++ {
		c.Brokers = append(c.Brokers, &metadata.Broker{ID: n, Rack: fmt.Sprint(n % 3)})
	}
	healthy := PeerReport{Responding: true, RoundTrip: time.Millisecond}
	with := func(across PeerReport) func() State {
		reports := make([]HealthReport, brokers)
		for i, from := range c.Brokers {
			for _, to := range filter(c.Brokers, func(b *metadata.Broker) bool { return b != from }) {
				link := healthy
				if (from.Rack == "0") != (to.Rack == "0") {
					link = across
				}
				link.ID = to.ID
				reports[i].Peers = append(reports[i].Peers, link)
			}
		}
		return func() State {
			now = now.Add(time.Second)
			for i, b := range c.Brokers {
				detector.RecordReport(memberOf(b), reports[i], now)
			}
			s, _ := detector.Tick(c, now)
			return s
		}
	}
	tick := with(healthy)
	for range 2 * returnGrace / time.Second {
		tick()
	}
	return with(f.report)
}

// The Detector allocates the lists that it scans, so the allocated bytes measure its work.
func TestWorkPerLinkDoesNotGrowWithTheBrokers(t *testing.T) {
	for _, f := range zoneFaults {
		bytesPerLink := func(brokers int) uint64 {
			tick := f.ticker(brokers)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			tick()
			runtime.ReadMemStats(&after)
			return (after.TotalAlloc - before.TotalAlloc) / uint64(brokers*(brokers-1)/2)
		}
		if small, large := bytesPerLink(12), bytesPerLink(48); 2*large > 3*small {
			t.Errorf("%s: %d bytes per link with 12 brokers, and %d with 48", f.name, small, large)
		}
	}
}

// BenchmarkScaleImpairmentCheck measures the first check of a fault, at which no link is impaired.
func BenchmarkScaleImpairmentCheck(b *testing.B) {
	for _, f := range zoneFaults {
		b.Run(f.name+"/brokers=100", func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				tick := f.ticker(100)
				b.StartTimer()
				tick()
			}
		})
	}
}
