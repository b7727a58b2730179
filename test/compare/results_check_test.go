package compare

import (
	"encoding/xml"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func someResults() []result {
	failed := math.NaN()
	return []result{
		{"write", gauge{name: "rate", goal: 2}, []float64{10, 90, 40}, []float64{10, 30, 10}, []float64{5, 30, 20}},
		{"write", gauge{name: "CPU", unit: "s", cost: true, goal: 0.4}, []float64{1, failed}, []float64{2, 2}, nil},
		{"read <hot>", gauge{name: "rate", noWorse: true}, []float64{1, 1}, []float64{2, 2}, []float64{2, 3}},
		{"broken", gauge{name: "rate", goal: 1}, []float64{failed}, []float64{1}, nil},
	}
}

func TestTableTakesRatiosWithinRounds(t *testing.T) {
	table := resultsTable(someResults(), "old")
	for _, want := range []string{
		"| write | rate | 40.0 | 10.0 | **3.00** | 1.00–4.00 | 20.0 (1.00) | ≥ 2 |\n",
		"| | CPU | 1.00 s | 2.00 s | **0.50** | 0.50–0.50 | NaN s (NaN) | ≤ 0.4: **missed** |\n",
		"| no worse: **missed** |\n",
		"| ≥ 1: **missed** |\n",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("%q is not in\n%s", want, table)
		}
	}
	if table := resultsTable(someResults(), ""); strings.Contains(table, "(") {
		t.Errorf("a column for no earlier binary:\n%s", table)
	}
}

func TestHeadlineNamesTheBestAndTheWorst(t *testing.T) {
	r := someResults()
	table := headline(r[1], []result{r[2], r[0]})
	if !strings.Contains(table, "**best:** write | rate | 40.0") || !strings.Contains(table, "**worst:** read") {
		t.Error(table)
	}
}

func TestChartShowsALossLeftOfKafka(t *testing.T) {
	var svg struct {
		Rects []struct {
			Class string  `xml:"class,attr"`
			X     float64 `xml:"x,attr"`
			Width float64 `xml:"width,attr"`
		} `xml:"rect"`
		Texts []string `xml:"text"`
	}
	text := chart(someResults())
	if err := xml.Unmarshal([]byte(text), &svg); err != nil || strings.Contains(text, "NaN") || len(svg.Rects) != 6 {
		t.Fatalf("%v in\n%s", err, text)
	}
	thrice, halfTheCPU, half := svg.Rects[3], svg.Rects[4], svg.Rects[5]
	near := func(a, b float64) bool { return math.Abs(a-b) < 0.2 }
	if halfTheCPU.Class != "cost" || halfTheCPU.X != thrice.X || !near(half.X+half.Width, thrice.X) ||
		!near(half.Width, halfTheCPU.Width) || !near(thrice.Width, math.Log2(3)*half.Width) ||
		!slices.Contains(svg.Texts, "read <hot>") {
		t.Error(text)
	}
}

// A block without a test would keep its figures for ever.
func TestPageHasNoBlockWithoutATest(t *testing.T) {
	names := func(pattern string, files ...string) (found []string) {
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
				found = append(found, string(match[1]))
			}
		}
		return found
	}
	tests, _ := filepath.Glob("*_test.go") // the pattern is valid
	written := names(`\b(?:report|publish)\(t, "([\w-]+)"`, tests...)
	placed := names(`<!-- compare:([\w-]+) -->`, "../../docs/performance.md")
	for _, name := range placed {
		if !slices.Contains(written, name) {
			t.Errorf("no test writes the block %s", name)
		}
	}
	if len(placed) == 0 || !slices.Equal(names(`<!-- compare:(\w+) -->`, "../../README.md"), []string{"headline"}) {
		t.Error("the markers are gone")
	}
}
