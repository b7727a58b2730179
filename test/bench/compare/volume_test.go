//go:build compare && linux

package compare

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/perfpage"
)

var (
	volumeTime    = flag.Duration("volume-time", 10*time.Second, "the length of a case on a rented volume")
	volumeKind    = flag.String("volume-model", "cloud", "cloud (125 MB/s, 3,000 requests/s) or small (60 MB/s, 500)")
	volumeFormat  = flag.String("volume-fs", "ext4", "ext4 or xfs")
	volumeBrokers = flag.Int("volume-brokers", 1, "1 or 3, each with a volume and a replica of everything")
	volumeChoice  = flag.String("volume-cases", "idle,half,burst,synced,spread,replay", "the cases to run")
	volumeApart   = flag.Bool("volume-apart", false, "karst.data has a volume of its own, apart from log.dirs")
	volumeTopics  = flag.Bool("volume-topics", true, "a topic is created after each second")
)

// volumeCase is a background load under which client latency is measured.
type volumeCase struct {
	name             string
	share            float64 // fraction of the volume's throughput that a producer writes
	size, partitions int     // of its records, and of their topic
	cold             bool    // a replay and a compaction run too
	brief            bool    // it ends before the kernel's own writeback
	timesIdle        float64 // the goal for the median transaction; 0: none
	gauges           []gauge
}

const (
	txnMedian, txnTail         = "transaction p50", "transaction p99"
	diskMetric, replayedMetric = "bytes to the disk", "old records in MB/s"
	ackedMetric                = "acknowledged MB/s"
)

func volumeCases(m volumeModel) map[string]volumeCase {
	ms := func(name string, atMost float64) gauge { return gauge{name: name, unit: "ms", oursAtMost: atMost} }
	rate := func(share float64) string { return quantity(share*m.bytes/1e6, "MB/s") }
	return map[string]volumeCase{
		"idle": {name: "no other load", partitions: 1, gauges: []gauge{ms(txnMedian, 0)}},
		"half": {
			name: rate(0.5) + " of writes", share: 0.5, size: 100_000, partitions: 12, timesIdle: 1.5,
			gauges: []gauge{ms(txnMedian, 0), ms(txnTail, 50), ms("small write p99", 0)},
		},
		"burst": {
			name: "a burst of " + rate(1.5), share: 1.5, size: 100_000, partitions: 12, brief: true, timesIdle: 3,
			gauges: []gauge{
				ms(txnMedian, 0), ms(txnTail, 150), {name: "new topic p50", unit: "ms", goal: 1}, {name: ackedMetric},
			},
		},
		"synced": {
			name: "the same burst during a file system sync", share: 1.5, size: 100_000, partitions: 12,
			gauges: []gauge{ms(txnMedian, 0), ms(txnTail, 0)},
		},
		"spread": {
			name: rate(0.1) + " over 300 partitions", share: 0.1, size: 10_000, partitions: 300,
			gauges: []gauge{{name: diskMetric, unit: "MB/s", goal: 1.4}},
		},
		"replay": {
			name:  "a replay and compaction during writes of " + rate(0.1),
			share: 0.1, size: 100_000, partitions: 12, cold: true,
			gauges: []gauge{ms(txnMedian, 0), ms(txnTail, 0), ms("delivery p99", 0), {name: replayedMetric}},
		},
	}
}

func (c comparison) measureVolume(t *testing.T, n *lan) {
	model, known := volumeModels[*volumeKind]
	if !known || volumeFormats[*volumeFormat].mkfs == "" || *volumeBrokers != 1 && *volumeBrokers != 3 ||
		*volumeTime < time.Second {
		t.Fatal("-volume-model is cloud or small, -volume-fs ext4 or xfs, -volume-brokers 1 or 3, " +
			"and -volume-time at least 1s")
	}
	var all []workload
	cases := map[string]volumeCase{} // by the name of the workload
	for key := range strings.SplitSeq(*volumeChoice, ",") {
		v, ok := volumeCases(model)[key]
		if !ok {
			t.Fatalf("-volume-cases: %q is none of %s", key, flag.Lookup("volume-cases").DefValue)
		}
		name := "cloud volume: " + v.name
		all, cases[name] = append(all, workload{name: name, gauges: v.gauges}), v
	}

	loads := map[int]*volumeLoad{}
	for side, kind := range c.kinds {
		if kind != nil {
			s := deployment{lan: n, zones: *volumeBrokers > 1, volumes: &volumes{format: *volumeFormat}, apart: *volumeApart}
			loads[side] = newVolumeLoad(t, kind.cluster(t, s, *volumeBrokers), model)
		}
	}
	if *benchKafka && *benchWarm {
		loads[sideBaseline].warmUp(t)
	}
	results := c.inRounds(t, *benchRounds, all, func(w workload, side int) sample {
		return loads[side].run(t, cases[w.name])
	})
	setGoalsFromIdle(results, cases)
	c.checkResults(t, results)
	variants := []string{"volume-model", "volume-fs", "volume-brokers", "volume-cases", "volume-apart", "volume-topics"}
	if !slices.ContainsFunc(variants, isChanged) {
		table := perfpage.FormatTable(resultsTable(results, c.names[sideOurs], c.names[sideBaseline]))
		publish(t, "volume", fmt.Sprintf("%s\nEach workload runs for %.0f s.\n%s", table, volumeTime.Seconds(), footer(t, *benchRounds)))
	}
}

func isChanged(name string) bool {
	f := flag.Lookup(name)
	return f.Value.String() != f.DefValue
}

// setGoalsFromIdle sets the goals that are multiples of the transaction latency on the idle volume,
// if that case has run.
func setGoalsFromIdle(results []result, cases map[string]volumeCase) {
	idle := slices.IndexFunc(results, func(r result) bool { return cases[r.workload].share == 0 })
	for i, r := range results {
		if idle >= 0 && r.name == txnMedian {
			results[i].oursAtMost = cases[r.workload].timesIdle * median(results[idle].ours)
		}
	}
}
