//go:build compare && linux

package compare

import (
	"testing"
	"time"
)

// pairedCluster has the workloads of the table of pairings that run on one cluster size.
type pairedCluster struct {
	test      string // for -run
	brokers   int
	warmUps   int // uncounted runs of each workload on Kafka
	workloads []workload
}

func pairedClusters() []pairedCluster {
	return []pairedCluster{
		{test: "one", brokers: 1, warmUps: 1, workloads: []workload{
			benched(pairedLargeRecords, 6, "produce --batch-size 16KiB"+spans(true),
				recordsGauge(0), cpuGauge(0), memoryGauge),
			benched(pairedSmallRecords, 100, "produce --raw --size 100"+spans(true), recordsGauge(0)),
			benched(pairedTransactions, 6, "produce --transaction 1 --size 100 --clients 16"+spans(false), commitsGauge(0)),
		}},
		{test: "three", brokers: 3, warmUps: 40, workloads: []workload{
			{pairedSmallWrite, []gauge{{name: latencyMetric, unit: "ms"}}, onNewTopic(1, timeSmallWrites)},
		}},
	}
}

func timeSmallWrites(t *testing.T, c target, topic string) sample {
	l := zoneLoad{target: c, topic: topic}
	return l.latency(t, 1, time.Millisecond, l.writer)
}

// measurePairings runs each workload with and without syncs on the same brokers, so that Kafka needs
// only one warm-up. It writes its table only if it has measured all rows.
func (c comparison) measurePairings(t *testing.T, n *lan) {
	var results []result
	clusters, measured := pairedClusters(), 0
	for _, p := range clusters {
		t.Run(p.test, func(t *testing.T) {
			targets := c.clusters(t, deployment{lan: n}, p.brokers)
			warmUpKafka(t, targets[sideBaseline], p.workloads, p.warmUps)
			var all []workload
			for _, w := range p.workloads {
				all = append(all, inPairing(bothSync, w), inPairing(neitherSyncs, w))
			}
			results = append(results, c.inRounds(t, *benchRounds, all, func(w workload, side int) sample {
				return w.run(t, targets[side])
			})...)
			measured++
		})
	}
	if measured == len(clusters) {
		c.conclude(t, "pairings", allPairings(results))
	} else if measured > 0 {
		c.checkResults(t, allPairings(results))
	}
}

// inPairing returns the workload for bothSync or neitherSyncs.
func inPairing(pairing string, w workload) workload {
	return workload{pairedName(pairing, w.name), w.gauges, func(t *testing.T, c target) sample {
		c.setSyncing(t, pairing == bothSync)
		return w.run(t, c)
	}}
}
