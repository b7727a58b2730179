package life

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	seed     = flag.Uint64("seed", 1, "the seed of the first life; 0 takes one from the clock")
	duration = flag.Duration("time", 90*time.Second, "for how long the operator takes steps")
)

func TestMain(m *testing.M) {
	flag.Parse()
	if testing.Short() {
		os.Exit(proc.Main(m))
	}
	os.Exit(network.Main(m, hosts))
}

// TestLifeWithUpgrades lives for the given time. After a dead end, a life with the next seed takes
// the rest.
func TestLifeWithUpgrades(t *testing.T) {
	testkit.Slow(t)
	if *seed == 0 {
		*seed = uint64(time.Now().Unix())
	}
	counts := &tally{counts: map[string]map[string]int{}, seen: map[string]bool{}}
	end := time.Now().Add(*duration)
	for n, over := *seed, false; !over && time.Now().Before(end); n++ {
		t.Run(fmt.Sprint("seed=", n), func(t *testing.T) {
			newWorld(t, n, counts).liveUntil(end)
			over = true
		})
	}
	t.Log(counts)
}

func (w *world) liveUntil(end time.Time) {
	if network.Joined() {
		w.t.Cleanup(func() { network.Heal(w.t) })
	}
	w.startPrometheus()
	w.setUp()
	var choresLeft, proceduresLeft []step
	for time.Now().Before(end) {
		if w.dice.IntN(4) > 0 {
			w.planFault(6)
		}
		for range 1 + w.dice.IntN(3) {
			w.take(deal(w.dice, &choresLeft, chores))
		}
		taken := w.dice.IntN(3) > 0 && (w.take(returns()[0]) || w.take(returns()[1]))
		for !taken {
			taken = w.take(deal(w.dice, &proceduresLeft, procedures))
		}
		w.settle()
	}
	w.take(returns()[0])
	w.drain()
	w.catchUp()
	w.cutOver()
	w.settle()
	w.judgeGrowth()
	w.judgeErrors()
}
