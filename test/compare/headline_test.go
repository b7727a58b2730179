package compare

import (
	"cmp"
	"slices"
	"strings"

	"github.com/karstlog/karst/test/internal/perfpage"
)

// besideKafka are the blocks whose ratios compare Karst with Kafka.
var besideKafka = []string{"everyday", "slow", "slow-three", "workloads", "minute", "replicated", "distance", "start"}

// headline is the README's table: the range of the everyday work, the worst of all rows, the start,
// and the stalls after failures.
func headline(page string) string {
	lines := [][]string{{"workload", "figure", "Karst", "Kafka 4.4", "ratio"}}
	add := func(label string, r row) {
		lines = append(lines, []string{label + r.workload, r.figure, r.ours, r.kafka, digits(r.mid)})
	}
	everyday := rowsOf(page, "everyday")
	add("**best everyday load:** ", slices.MaxFunc(everyday, byLead))
	add("**worst everyday load:** ", slices.MinFunc(everyday, byLead))
	add("**worst of all:** ", slices.MinFunc(rowsOf(page, besideKafka...), byLead))
	for _, r := range rowsOf(page, "start") {
		add("", r)
	}
	stalls := stallsOf(page)
	longest := slices.MaxFunc(stalls, func(a, b row) int { return cmp.Compare(number(a.ours), number(b.ours)) })
	addStall := func(label string, r row) {
		lines = append(lines, []string{label + r.workload, "stall of clients", r.ours + " s", r.kafka + " s", ""})
	}
	addStall("**failure:** ", stalls[0])
	addStall("**worst failure:** ", longest)
	return perfpage.Markdown(lines)
}

func byLead(a, b row) int {
	_, first, _ := a.lead()
	_, second, _ := b.lead()
	return cmp.Compare(first, second)
}

// stallsOf returns the failures that were measured on three brokers of both programs.
func stallsOf(page string) (rows []row) {
	table := perfpage.Table(page, "zones-stalls")
	ours, kafka := slices.Index(table[0], "3 brokers"), slices.Index(table[0], "Kafka, 3 brokers")
	for _, cells := range table[1:] {
		if cells[ours] != "" && cells[kafka] != "" {
			failure := strings.ToLower(cells[0][:1]) + strings.TrimSuffix(cells[0][1:], ".")
			rows = append(rows, row{workload: failure, ours: longerRun(cells[ours]), kafka: longerRun(cells[kafka])})
		}
	}
	return rows
}

// longerRun returns "> 60" for the cell "31.2 (10.5) / > 60 (11.3)".
func longerRun(cell string) string {
	runs := strings.Split(cell, " / ")
	for i := range runs {
		runs[i], _, _ = strings.Cut(runs[i], " (")
	}
	return slices.MaxFunc(runs, func(a, b string) int { return cmp.Compare(number(a), number(b)) })
}
