package compare

import (
	"slices"
	"strings"
)

// A pairing specifies which of the two programs sync a write before they acknowledge it.
const (
	bothDefaults = "both defaults" // only Karst does
	bothSync     = "both sync"
	neitherSyncs = "neither syncs"
)

// The workloads that are measured in each pairing.
const (
	pairedLargeRecords = "produce 1 KiB with franz-go"
	pairedSmallRecords = "produce 100 B, 100 partitions"
	pairedTransactions = "transactions, 16 producers"
	pairedSmallWrite   = "one small write, three brokers"
)

// pairedName returns the name of a workload's row in a pairing.
func pairedName(pairing, workload string) string { return pairing + ": " + workload }

// allPairings groups the results of bothSync and neitherSyncs, and derives those of bothDefaults:
// Karst's runs with syncs, and Kafka's runs without them in the same rounds.
func allPairings(measured []result) []result {
	var defaults, synced, unsynced []result
	for _, r := range measured {
		if strings.HasPrefix(r.workload, bothSync) {
			synced = append(synced, r)
		} else {
			unsynced = append(unsynced, r)
		}
	}
	for i, r := range synced {
		name := bothDefaults + strings.TrimPrefix(r.workload, bothSync)
		defaults = append(defaults, result{workload: name, gauge: r.gauge, ours: r.ours, baseline: unsynced[i].baseline})
	}
	return slices.Concat(defaults, synced, unsynced)
}
