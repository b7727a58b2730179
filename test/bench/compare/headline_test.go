package compare

import "github.com/karstlog/karst/test/internal/perfpage"

// headlineRows are the rows of the table of pairings that the README repeats, in plainer words.
// They omit results with three brokers, because three JVMs do not get enough CPU time on the test
// machine.
var headlineRows = []struct{ label, workload, metric string }{
	{"1 KiB records produced per second", pairedLargeRecords, "records/s"},
	{"Broker CPU time per GiB under that load", pairedLargeRecords, "CPU per GiB"},
	{"Broker memory under that load", pairedLargeRecords, "memory"},
	{"100-byte records produced per second, to 100 partitions", pairedSmallRecords, "records/s"},
	{"Transactions per second, from 16 producers", pairedTransactions, "commits/s"},
}

const headlineStart = "Time from launch to the first acknowledged record"

// headline is the README's table. It has a column for each pairing, and omits a row unless the page
// has all its values.
func headline(page string) string {
	pairings := []string{bothDefaults, bothSync, neitherSyncs}
	lines := [][]string{append([]string{"Karst / Kafka 4.4"}, pairings...)}
	for _, want := range headlineRows {
		line := []string{want.label}
		for _, pairing := range pairings {
			for _, r := range rowsOf(page, "pairings") {
				if r.workload == pairedName(pairing, want.workload) && r.metric == want.metric {
					line = append(line, r.ours+" / "+r.kafka)
				}
			}
		}
		if len(line) == len(lines[0]) {
			lines = append(lines, line)
		}
	}
	for _, r := range rowsOf(page, "start") {
		if r.metric == "time" {
			lines = append(lines, []string{headlineStart, "", "", r.ours + " / " + r.kafka})
		}
	}
	return perfpage.FormatTable(lines)
}
