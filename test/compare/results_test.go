package compare

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// gauge is a figure of a workload, and its goal.
type gauge struct {
	name, unit string
	cost       bool    // less is better
	goal       float64 // for the ratio to Kafka; 0: none
	oursAtMost float64 // 0: no such goal
	noWorse    bool    // than the earlier binary: missed if every round is 5 % worse
}

// result is a gauge in each round. A run that has failed is NaN.
type result struct {
	workload string
	gauge
	ours, kafka, earlier []float64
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

// lead is how many times better than another Karst is in each round.
func (r result) lead(other []float64) []float64 {
	if r.cost {
		return perRound(other, r.ours)
	}
	return perRound(r.ours, other)
}

func (r result) judge() figure {
	f := figure{ours: median(r.ours), unit: r.unit}
	ratio := median(perRound(r.ours, r.kafka))
	switch {
	case r.goal > 0 && r.cost:
		f.aim(goalText("≤", r.goal, ""), ratio <= r.goal)
	case r.goal > 0:
		f.aim(goalText("≥", r.goal, ""), ratio >= r.goal)
	case r.oursAtMost > 0:
		f.oursAtMost(r.oursAtMost)
	case r.noWorse && len(r.earlier) > 0:
		_, _, best := spreadOf(r.lead(r.earlier))
		f.aim("no worse", best >= 0.95)
	}
	return f
}

// resultsTable has a column for the earlier binary if that has a name.
func resultsTable(results []result, earlier string) string {
	lines := [][]string{{"workload", "figure", "Karst", "Kafka", "ratio", "range", earlier + " (ratio)", "goal"}}
	for i, r := range results {
		low, mid, high := spreadOf(perRound(r.ours, r.kafka))
		if i > 0 && results[i-1].workload == r.workload {
			r.workload = ""
		}
		f := r.judge()
		lines = append(lines, []string{
			r.workload, r.name, quantity(median(r.ours), r.unit), quantity(median(r.kafka), r.unit),
			"**" + digits(mid) + "**", digits(low) + "–" + digits(high),
			fmt.Sprintf("%s (%s)", quantity(median(r.earlier), r.unit), digits(median(perRound(r.earlier, r.kafka)))),
			verdict(f.goal, f.missed),
		})
	}
	if earlier == "" {
		for i := range lines {
			lines[i] = slices.Delete(lines[i], 6, 7)
		}
	}
	return markdown(lines)
}

// headline is the README's table: the typical workload, the best and the worst of the candidates,
// and then others.
func headline(typical result, candidates []result, others ...result) string {
	byLead := func(a, b result) int {
		return cmp.Compare(median(a.lead(a.kafka)), median(b.lead(b.kafka)))
	}
	best, worst := slices.MaxFunc(candidates, byLead), slices.MinFunc(candidates, byLead)
	typical.workload = "**typical:** " + typical.workload
	best.workload, worst.workload = "**best:** "+best.workload, "**worst:** "+worst.workload
	lines := [][]string{{"one broker", "figure", "Karst", "Kafka 4.4", "ratio"}}
	for _, r := range append([]result{typical, best, worst}, others...) {
		lines = append(lines, []string{
			r.workload, r.name, quantity(median(r.ours), r.unit), quantity(median(r.kafka), r.unit),
			digits(median(perRound(r.ours, r.kafka))),
		})
	}
	return markdown(lines)
}
