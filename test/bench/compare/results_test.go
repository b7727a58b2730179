package compare

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

// gauge is one metric of a workload, and its goal.
type gauge struct {
	name, unit  string
	goal        float64 // for the ratio to the baseline; 0: none
	oursAtMost  float64 // 0: no such goal
	oursAtLeast float64 // 0: no such goal
	within      float64 // at most this much above the baseline; 0: no such goal
}

// isCost reports whether lower values of a metric are better. That holds for all metrics except
// rates.
func isCost(metricName string) bool { return !strings.HasSuffix(metricName, "/s") }

// result holds a gauge's value in each round. The value of a run that did not take place is NaN.
type result struct {
	workload string
	gauge
	ours, baseline, earlier []float64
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

func (r result) evaluate() metricRow {
	f := metricRow{ours: median(r.ours), unit: r.unit}
	ratio := median(perRound(r.ours, r.baseline))
	switch {
	case r.goal > 0 && isCost(r.name):
		f.setGoal(goalText("≤", r.goal, ""), ratio <= r.goal)
	case r.goal > 0:
		f.setGoal(goalText("≥", r.goal, ""), ratio >= r.goal)
	case r.oursAtMost > 0:
		f.oursAtMost(r.oursAtMost)
	case r.oursAtLeast > 0:
		f.setGoal(goalText("≥", r.oursAtLeast, cmp.Or(r.unit, r.name)), f.ours >= r.oursAtLeast)
	case r.within > 0:
		f.setGoal(goalText("≤", r.within, r.unit+" more"), f.ours <= median(r.baseline)+r.within)
	}
	return f
}

// noiseRounds is the number of rounds needed to estimate the noise.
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

// resultsTable returns the cells of a table for the page.
func resultsTable(results []result, ours, baseline string) [][]string {
	lines := [][]string{{"workload", "metric", ours, baseline, "ratio", "range"}}
	for i, r := range results {
		low, mid, high := spreadOf(perRound(r.ours, r.baseline))
		if i > 0 && results[i-1].workload == r.workload {
			r.workload = ""
		}
		lines = append(lines, []string{
			r.workload, r.name, quantity(median(r.ours), r.unit), quantity(median(r.baseline), r.unit),
			"**" + digits(mid) + "**", digits(low) + "–" + digits(high),
		})
	}
	return lines
}

// tableWithGoals returns the table for the log. It adds the goals, and the earlier binary if that
// has a name.
func tableWithGoals(results []result, ours, baseline, earlier string) [][]string {
	lines := resultsTable(results, ours, baseline)
	add := func(line int, goal, before string) {
		lines[line] = append(lines[line], goal)
		if earlier != "" {
			lines[line] = append(lines[line], before)
		}
	}
	add(0, "goal (a ratio, unless it has a unit)", "Karst "+earlier)
	for i, r := range results {
		f, before := r.evaluate(), quantity(median(r.earlier), r.unit)
		if r.regressed() {
			before += ": **regression**"
		}
		add(i+1, goalStatus(f.goal, f.missed), before)
	}
	return lines
}
