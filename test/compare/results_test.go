package compare

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/test/internal/perfpage"
)

// gauge is a figure of a workload, and its goal.
type gauge struct {
	name, unit  string
	goal        float64 // for the ratio to the rival; 0: none
	oursAtMost  float64 // 0: no such goal
	oursAtLeast float64 // 0: no such goal
	within      float64 // at most this much above the rival; 0: no such goal
}

// isCost reports whether less of a figure is better. That holds for all but rates.
func isCost(figure string) bool { return !strings.HasSuffix(figure, "/s") }

// result is a gauge in each round. A run that did not take place is NaN.
type result struct {
	workload string
	gauge
	ours, rival, earlier []float64
}

// spreadOf returns the lowest, the median and the highest of the values that are numbers.
func spreadOf(values []float64) (low, mid, high float64) {
	v := slices.DeleteFunc(slices.Clone(values), func(v float64) bool { return math.IsNaN(v) || math.IsInf(v, 0) })
	if len(v) == 0 {
		return math.NaN(), math.NaN(), math.NaN()
	}
	slices.Sort(v)
	return v[0], (v[(len(v)-1)/2] + v[len(v)/2]) / 2, v[len(v)-1]
}

func median(values []float64) float64 {
	_, mid, _ := spreadOf(values)
	return mid
}

// perRound divides within each round, so that a slow minute of the machine cancels out.
func perRound(a, b []float64) (ratios []float64) {
	for i := range min(len(a), len(b)) {
		ratios = append(ratios, a[i]/b[i])
	}
	return ratios
}

func (r result) judge() figure {
	f := figure{ours: median(r.ours), unit: r.unit}
	ratio := median(perRound(r.ours, r.rival))
	switch {
	case r.goal > 0 && isCost(r.name):
		f.aim(goalText("≤", r.goal, ""), ratio <= r.goal)
	case r.goal > 0:
		f.aim(goalText("≥", r.goal, ""), ratio >= r.goal)
	case r.oursAtMost > 0:
		f.oursAtMost(r.oursAtMost)
	case r.oursAtLeast > 0:
		f.aim(goalText("≥", r.oursAtLeast, r.unit), f.ours >= r.oursAtLeast)
	case r.within > 0:
		f.aim(goalText("≤", r.within, r.unit+" more"), f.ours <= median(r.rival)+r.within)
	}
	return f
}

// noiseRounds is how many rounds it takes to know the noise.
const noiseRounds = 3

// regressed reports whether the median is worse than the earlier binary's by more than 5 %, and by
// more than the noise: the wider of the ranges of the two binaries' rounds.
func (r result) regressed() bool {
	low, ours, high := spreadOf(r.ours)
	earlierLow, earlier, earlierHigh := spreadOf(r.earlier)
	loss := earlier - ours
	if isCost(r.name) {
		loss = -loss
	}
	return len(r.ours) >= noiseRounds && loss > max(high-low, earlierHigh-earlierLow, earlier/20)
}

// resultsTable has a column for the earlier binary if that has a name.
func resultsTable(results []result, ours, rival, earlier string) string {
	lines := [][]string{{
		"workload", "figure", ours, rival, "median of per-round ratios", "range",
		"goal (a ratio, unless it has a unit)", "Karst " + earlier,
	}}
	for i, r := range results {
		low, mid, high := spreadOf(perRound(r.ours, r.rival))
		if i > 0 && results[i-1].workload == r.workload {
			r.workload = ""
		}
		f, before := r.judge(), quantity(median(r.earlier), r.unit)
		if r.regressed() {
			before += ": **regression**"
		}
		lines = append(lines, []string{
			r.workload, r.name, quantity(median(r.ours), r.unit), quantity(median(r.rival), r.unit),
			"**" + digits(mid) + "**", digits(low) + "–" + digits(high), verdict(f.goal, f.missed), before,
		})
	}
	if earlier == "" {
		for i := range lines {
			lines[i] = lines[i][:7]
		}
	}
	return perfpage.Markdown(lines)
}

// row is a line of a resultsTable. The README and the chart are made from the page's rows, so that
// they stay whole when only one table is measured again.
type row struct {
	workload, figure, ours, kafka string
	low, mid, high                float64 // ratios
}

// rowsOf returns the rows of the page's blocks with these names.
func rowsOf(page string, blocks ...string) (rows []row) {
	number := func(text string) float64 {
		v, _ := strconv.ParseFloat(strings.ReplaceAll(strings.Trim(text, "*"), ",", ""), 64) // 0 is left out
		return v
	}
	for _, name := range blocks {
		workload := ""
		for _, cells := range perfpage.Table(page, name) {
			if len(cells) < 6 {
				continue
			}
			workload = cmp.Or(cells[0], workload)
			low, high, _ := strings.Cut(cells[5], "–")
			r := row{workload, cells[1], cells[2], cells[3], number(low), number(cells[4]), number(high)}
			if r.low > 0 {
				rows = append(rows, r)
			}
		}
	}
	return rows
}

// lead returns how many times better than Kafka Karst is: at least, in the median and at most.
func (r row) lead() (low, mid, high float64) {
	if isCost(r.figure) {
		return 1 / r.high, 1 / r.mid, 1 / r.low
	}
	return r.low, r.mid, r.high
}

// pick names a row for the README, and says what stands before its workload there.
type pick struct{ label, workload, figure string }

// headline is the README's table: the typical row, the worst of all rows, and then others.
func headline(rows []row, typical pick, others ...pick) string {
	worst := slices.MinFunc(rows, func(a, b row) int {
		_, first, _ := a.lead()
		_, second, _ := b.lead()
		return cmp.Compare(first, second)
	})
	lines := [][]string{{"workload", "figure", "Karst", "Kafka 4.4", "ratio"}}
	for _, p := range append([]pick{typical, {"**worst:** ", worst.workload, worst.figure}}, others...) {
		for _, r := range rows {
			if r.workload == p.workload && r.figure == p.figure {
				lines = append(lines, []string{p.label + r.workload, r.figure, r.ours, r.kafka, digits(r.mid)})
			}
		}
	}
	return perfpage.Markdown(lines)
}

// bullet writes an item of a list in lines of at most 100 columns.
func bullet(format string, args ...any) string {
	text, line := "", "-"
	for word := range strings.FieldsSeq(fmt.Sprintf(format, args...)) {
		if utf8.RuneCountInString(line+" "+word) > 100 {
			text, line = text+line+"\n", " "
		}
		line += " " + word
	}
	return text + line + "\n"
}
