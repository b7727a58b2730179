//go:build compare && linux

package compare

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"
)

// zoneRow is a workload of the table across zones.
type zoneRow struct {
	test, name string // for -run, and for the page
	run        func(zoneLoad, *testing.T) sample
	// gauge has the goal, which may depend on the milliseconds of one small write.
	gauge func(roundTrip time.Duration, write float64) gauge
}

// writesPlus returns a latency goal: the duration of a number of small writes, plus some
// milliseconds.
func writesPlus(writes, ms float64) func(time.Duration, float64) gauge {
	return func(_ time.Duration, write float64) gauge {
		return gauge{name: latencyMetric, unit: "ms", oursAtMost: writes*write + ms}
	}
}

func bulkGauge(roundTrip time.Duration, _ float64) gauge {
	return gauge{name: bulkMetric, oursAtLeast: map[int64]float64{10: 110, 40: 55}[roundTrip.Milliseconds()]}
}

var (
	oneWrite     = zoneRow{"", "one small write", zoneLoad.oneWriter, writesPlus(0, 0)}
	eightWriters = zoneRow{"eight", "eight producers", zoneLoad.eightWriters, writesPlus(1.2, 0)}
	besideBulk   = zoneRow{"beside", "one small write during a bulk load", zoneLoad.besideBulk, writesPlus(1, 10)}
	bulkAlone    = zoneRow{"bulk", "bulk load on one partition", zoneLoad.bulk, bulkGauge}
	afterDelay   = zoneRow{"txn-paused", "a transaction after a pause", zoneLoad.spacedTransactions, writesPlus(4.5, 0)}
	backToBack   = zoneRow{"txn-next", "back-to-back transactions", zoneLoad.transactionsInARow, writesPlus(6, 0)}
)

// zoneVariant has a cluster of each program, which is kept for all its distances and rounds.
type zoneVariant struct {
	test, suffix string // for -run, and for the page
	tls, fsync   bool
	distances    []int     // round trips in milliseconds
	rows         []zoneRow // after oneWrite
}

var zoneVariants = []zoneVariant{
	{
		test: "plain", distances: []int{2, 10, 40},
		rows: []zoneRow{eightWriters, besideBulk, bulkAlone, afterDelay, backToBack},
	},
	{test: "tls", suffix: ", TLS", tls: true, distances: []int{10}, rows: []zoneRow{besideBulk, bulkAlone, backToBack}},
	{
		test: "fsync", suffix: ", fsync", fsync: true, distances: []int{10},
		rows: []zoneRow{eightWriters, bulkAlone, backToBack},
	},
}

// measureZones writes its table only if it has measured all rows. That table is for the pairing
// neitherSyncs, so the variant with syncs is only logged.
func (c comparison) measureZones(t *testing.T) {
	// This process also simulates the network, whose packets must not wait for a client's
	// goroutine.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU() + 6))
	var results []result
	rows := 0
	for _, v := range zoneVariants {
		if v.fsync {
			t.Run(v.test, func(t *testing.T) { c.checkResults(t, c.measureVariant(t, v)) })
			continue
		}
		rows += len(v.distances) * (1 + len(v.rows))
		t.Run(v.test, func(t *testing.T) { results = append(results, c.measureVariant(t, v)...) })
	}
	if len(results) == rows {
		c.conclude(t, "distance", results)
	} else if len(results) > 0 {
		c.checkResults(t, results)
	}
}

func (c comparison) measureVariant(t *testing.T, v zoneVariant) (results []result) {
	z, loads := newZones(t), map[int]zoneLoad{}
	for side, on := range c.clusters(t, deployment{lan: &z.lan, zones: true, tls: v.tls, inMemory: !v.fsync}, len(z.hosts)) {
		if v.fsync {
			on.setSyncing(t, true)
		}
		loads[side] = zoneLoad{target: on}
	}
	if kafka, ok := loads[sideBaseline]; ok && *benchWarm {
		kafka.placed(t).warmUp(t)
	}
	for _, ms := range v.distances {
		t.Run(fmt.Sprint(ms, "ms"), func(t *testing.T) {
			roundTrip := time.Duration(ms) * time.Millisecond
			z.separate(t, roundTrip)
			for side, l := range loads {
				l.roundTrip = roundTrip
				loads[side] = l.placed(t)
			}
			measure := func(t *testing.T, row zoneRow, write float64) result {
				name := fmt.Sprintf("zones %d ms apart%s: %s", ms, v.suffix, row.name)
				r := c.inRounds(t, *benchRounds, []workload{{name: name, gauges: []gauge{row.gauge(roundTrip, write)}}},
					func(_ workload, side int) sample { return row.run(loads[side], t) })[0]
				for _, l := range loads {
					l.checkPlaces(t)
				}
				results = append(results, r)
				return r
			}
			write := measure(t, oneWrite, 0) // whatever -run picks, because the goals need it
			if slices.Min(write.ours) < float64(ms) {
				t.Fatalf("the zones are not %d ms apart: a write takes %.3g ms", ms, write.ours)
			}
			for _, row := range v.rows {
				t.Run(row.test, func(t *testing.T) { measure(t, row, median(write.ours)) })
			}
		})
	}
	return results
}
