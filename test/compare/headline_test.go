package compare

import (
	"cmp"
	"slices"
	"strings"

	"github.com/karstlog/karst/test/internal/perfpage"
)

// besideKafka are the blocks whose ratios compare Karst with Kafka.
var besideKafka = []string{
	"everyday", "slow", "slow-three", "volume", "workloads", "minute", "replicated", "distance", "start",
}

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
	return perfpage.Markdown(lines) + "\n" + perfpage.Markdown(stallsOf(page))
}

func byLead(a, b row) int {
	_, first, _ := a.lead()
	_, second, _ := b.lead()
	return cmp.Compare(first, second)
}

// stallsOf returns the table of the stalls that client libraries see with their default settings.
func stallsOf(page string) [][]string {
	table := perfpage.Table(page, "zones-clients")
	lines := [][]string{append([]string{"stall of a producer with default settings"}, table[0][1:]...)}
	for _, cells := range table[1:] {
		if client, ok := strings.CutSuffix(cells[0], ", defaults"); ok {
			line := []string{client}
			for _, cell := range cells[1:] {
				line = append(line, longerRun(cell)+" s")
			}
			lines = append(lines, line)
		}
	}
	return lines
}

// longerRun returns "> 60" for the cell "31.2 (10.5) / > 60 (11.3)".
func longerRun(cell string) string {
	runs := strings.Split(cell, " / ")
	for i := range runs {
		runs[i], _, _ = strings.Cut(runs[i], " (")
	}
	return slices.MaxFunc(runs, func(a, b string) int { return cmp.Compare(number(a), number(b)) })
}
