package compare

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/karstlog/karst/test/internal/perfpage"
)

// metricTable is a table of measurements for the test log.
type metricTable struct {
	baseline string // heading of the column for the second value of addPair
	rows     []*metricRow
}

// newMetricTable returns a table that is logged when the test ends. A missed goal is marked in the
// table, and fails no test. The table is not safe for concurrent use.
func newMetricTable(t testing.TB, name string) *metricTable {
	f := &metricTable{baseline: "Kafka"}
	t.Cleanup(func() {
		if t.Skipped() {
			return
		}
		text := f.table()
		if t.Failed() {
			text += "\nThis measurement ended with an error.\n"
		}
		t.Logf("%s:\n%s", name, text)
	})
	return f
}

// metricRow is a row of a metricTable.
type metricRow struct {
	what, unit   string
	ours, theirs float64
	hasBaseline  bool
	goal         string
	missed       bool
}

// add adds a metric that was measured only for Karst. The unit may be empty.
func (f *metricTable) add(what string, value float64, unit string) *metricRow {
	f.rows = append(f.rows, &metricRow{what: what, unit: unit, ours: value})
	return f.rows[len(f.rows)-1]
}

// addPair adds a metric that was measured for Karst and for the baseline. Its goal applies to the
// ratio ours/theirs.
func (f *metricTable) addPair(what string, ours, theirs float64, unit string) *metricRow {
	r := f.add(what, ours, unit)
	r.theirs, r.hasBaseline = theirs, true
	return r
}

func (r *metricRow) atMost(goal float64) *metricRow {
	return r.setGoal(goalText("≤", goal, r.goalUnit()), r.goalValue() <= goal)
}

func (r *metricRow) atLeast(goal float64) *metricRow {
	return r.setGoal(goalText("≥", goal, r.goalUnit()), r.goalValue() >= goal)
}

// oursAtMost sets a goal for Karst's absolute value in a row that has a baseline.
func (r *metricRow) oursAtMost(goal float64) *metricRow {
	return r.setGoal(goalText("≤", goal, r.unit), r.ours <= goal)
}

func (r *metricRow) goalValue() float64 {
	if r.hasBaseline {
		return r.ours / r.theirs
	}
	return r.ours
}

func (r *metricRow) goalUnit() string {
	if r.hasBaseline {
		return ""
	}
	return r.unit
}

func (r *metricRow) setGoal(goal string, met bool) *metricRow {
	r.goal, r.missed = strings.TrimPrefix(r.goal+"; "+goal, "; "), r.missed || !met
	return r
}

func goalText(sign string, goal float64, unit string) string {
	text := digits(goal)
	if strings.Contains(text, ".") {
		text = strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
	}
	return strings.TrimSpace(sign + " " + text + " " + unit)
}

func goalStatus(goal string, missed bool) string {
	if missed {
		return goal + ": **missed**"
	}
	return goal
}

func (f *metricTable) table() string {
	baseline := slices.ContainsFunc(f.rows, func(r *metricRow) bool { return r.hasBaseline })
	lines := [][]string{{"figure", "Karst", f.baseline, "ratio", "goal"}}
	for _, r := range f.rows {
		line := []string{r.what, quantity(r.ours, r.unit), "", "", goalStatus(r.goal, r.missed)}
		if r.hasBaseline {
			line[2], line[3] = quantity(r.theirs, r.unit), digits(r.goalValue())
		}
		lines = append(lines, line)
	}
	if !baseline {
		for i := range lines {
			lines[i] = slices.Delete(lines[i], 2, 4)
		}
	}
	return perfpage.FormatTable(lines)
}

func quantity(v float64, unit string) string { return strings.TrimSpace(digits(v) + " " + unit) }

// digits rounds to three digits, or two below 1, and groups thousands.
func digits(v float64) string {
	switch {
	case v == 0 || math.IsNaN(v) || math.IsInf(v, 0):
		return fmt.Sprint(v)
	case v < 0:
		return "-" + digits(-v)
	}
	precision := 2
	if v < 1 {
		precision = 1
	}
	v, _ = strconv.ParseFloat(strconv.FormatFloat(v, 'e', precision, 64), 64) // it is a number
	if v >= 1000 {
		return thousands(int64(v))
	}
	return strconv.FormatFloat(v, 'f', precision-int(math.Floor(math.Log10(v)+1e-9)), 64)
}

// thousands writes a count that is not negative, with commas.
func thousands(n int64) string {
	text := strconv.FormatInt(n, 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
