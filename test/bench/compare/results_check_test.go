package compare

import (
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/test/internal/perfpage"
)

func someResults() []result {
	none := math.NaN()
	return []result{
		{"write", gauge{name: "records/s", goal: 2}, []float64{10, 90, 40}, []float64{10, 30, 10}, []float64{5, 30, 20}},
		{"write", gauge{name: "CPU", unit: "s", goal: 0.4}, []float64{1, none}, []float64{2, 2}, nil},
		{"read <hot>", gauge{name: "records/s"}, []float64{1, 1, 1}, []float64{2, 2, 2}, []float64{none, 2, 2}},
		{"broken", gauge{name: "records/s", goal: 1}, []float64{none}, []float64{1}, nil},
	}
}

// block returns the results as a page has them.
func block(name string, results ...result) string {
	return perfpage.BlockStartMarker(name) + perfpage.FormatTable(resultsTable(results, "Karst", "Kafka")) + perfpage.BlockEndMarker
}

func TestTableComputesRatiosWithinRounds(t *testing.T) {
	slow := result{"sync", gauge{name: "p99", unit: "ms", within: 5}, []float64{8}, []float64{2}, nil}
	bulk := result{"bulk", gauge{name: "MB/s", oursAtLeast: 55}, []float64{20}, []float64{2}, nil}
	table := perfpage.FormatTable(tableWithGoals(append(someResults(), slow, bulk), "Karst", "Kafka", "old"))
	for _, want := range []string{
		"| write | records/s | 40.0 | 10.0 | **3.00** | 1.00–4.00 | ≥ 2 | 20.0 |\n",
		"| | CPU | 1.00 s | 2.00 s | **0.50** | 0.50–0.50 | ≤ 0.4: **missed** | NaN s |\n",
		"| 2.00: **regression** |\n",
		"| ≥ 1: **missed** |",
		"| ≤ 5 ms more: **missed** |",
		"| ≥ 55 MB/s: **missed** |",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("%q is not in\n%s", want, table)
		}
	}
	if table := perfpage.FormatTable(tableWithGoals(someResults(), "Karst", "Kafka", "")); strings.Contains(table, "20.0") {
		t.Errorf("a column for no earlier binary:\n%s", table)
	}
}

func TestOnlyASlowdownBeyondTheNoiseIsARegression(t *testing.T) {
	for _, c := range []struct {
		why, metric   string
		ours, earlier []float64
		want          bool
	}{
		{"dearer", "CPU", []float64{12, 13, 12}, []float64{10, 11, 10}, true},
		{"slower", "records/s", []float64{10, 11, 10}, []float64{math.NaN(), math.NaN(), 12}, true},
		{"cheaper", "CPU", []float64{10, 11, 10}, []float64{12, 13, 12}, false},
		{"faster", "records/s", []float64{12, 13, 12}, []float64{10, 11, 10}, false},
		{"our noise", "CPU", []float64{12, 15, 12}, []float64{10, 11, 10}, false},
		{"its noise", "CPU", []float64{12, 13, 12}, []float64{10, 11, 8}, false},
		{"under 5 %", "CPU", []float64{104, 104, 104}, []float64{100, 100, 100}, false},
		{"unknown noise", "CPU", []float64{20}, []float64{10}, false},
		{"no earlier binary", "CPU", []float64{12, 13, 12}, nil, false},
	} {
		if got := (result{name: c.metric, ours: c.ours, earlier: c.earlier}).regressed(); got != c.want {
			t.Errorf("%s: regressed is %v", c.why, got)
		}
	}
}

func TestHeadlineFindsEachOfItsRowsOnThePage(t *testing.T) {
	got := headline(readFile(t, manualPage))
	for _, r := range headlineRows {
		if !strings.Contains(got, r.label) {
			t.Errorf("the page lacks %+v", r)
		}
	}
	if !strings.Contains(got, headlineStart) {
		t.Error("the page lacks the startup time")
	}
}

func TestDefaultsPairKarstWithSyncsAndKafkaWithout(t *testing.T) {
	measured := func(pairing, metricName string, karst, kafka float64) result {
		return result{pairedName(pairing, pairedLargeRecords), gauge{name: metricName}, []float64{karst}, []float64{kafka}, nil}
	}
	got := headline(block("pairings", allPairings([]result{
		measured(bothSync, "records/s", 10, 20), measured(bothSync, "memory", 11, 21),
		measured(neitherSyncs, "records/s", 30, 40), measured(neitherSyncs, "memory", 31, 41),
	})...))
	for _, want := range []string{
		"| both defaults | both sync | neither syncs |\n",
		"per second | 10.0 / 40.0 | 10.0 / 20.0 | 30.0 / 40.0 |\n",
		"memory under that load | 11.0 / 41.0 | 11.0 / 21.0 | 31.0 / 41.0 |\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in\n%s", want, got)
		}
	}
}

const manualPage, readme = "../../../docs/performance.md", "../../../README.md"

// With -page it first writes the README's table.
func TestREADMEMatchesThePerformancePage(t *testing.T) {
	summarize(t)
	if want := headline(readFile(t, manualPage)); !strings.Contains(readFile(t, readme), want) {
		t.Errorf("run this test with -page %s, so that the README has\n%s", manualPage, want)
	}
}

func TestPerformancePageHasNoGoals(t *testing.T) {
	if found := regexp.MustCompile(`(?i).*\b(goals?|missed)\b.*`).FindString(readFile(t, manualPage)); found != "" {
		t.Error("goals belong in the log: ", found)
	}
}

func TestBulletFitsThePage(t *testing.T) {
	word := strings.Repeat("ä", 48)
	if got := bullet("%[1]s %[1]s. %[1]s", word); got != "- "+word+" "+word+".\n  "+word+"\n" {
		t.Error(got)
	}
}

// A block that no test updates would keep its old values indefinitely.
func TestPageHasNoBlockWithoutATest(t *testing.T) {
	names := func(pattern string, files ...string) (found []string) {
		for _, file := range files {
			for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(readFile(t, file), -1) {
				found = append(found, match[1])
			}
		}
		return found
	}
	tests, _ := filepath.Glob("*_test.go") // the pattern is valid
	written := names(`\b(?:(?:publish|conclude)\(t, |block: +)"([\w-]+)"`, tests...)
	written = append(written, names(`Table += "([\w-]+)"`, "../../chaos/zones/perfpage_test.go")...)
	placed := names(`<!-- compare:([\w-]+) -->`, manualPage)
	for _, name := range placed {
		if !slices.Contains(written, name) {
			t.Errorf("no test writes the block %s", name)
		}
	}
	if len(placed) == 0 || !slices.Equal(names(`<!-- compare:(\w+) -->`, readme), []string{"headline"}) {
		t.Error("the markers are gone")
	}
}
