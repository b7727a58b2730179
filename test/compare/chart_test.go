package compare

import (
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

// The chart has a background of its own, because a page may be dark while the system is not.
const chartHead = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %[1]d %[2]d" width="%[1]d" role="img">
<title>How many times better than Apache Kafka Karst is, for each workload</title>
<style>
svg { font: 13px system-ui, sans-serif; --paper: #fff; --ink: #1f2328; --grid: #d8dee4; --a: #2f7bd9; --b: #e8a33d }
@media (prefers-color-scheme: dark) { svg { --paper: #0d1117; --ink: #e6edf3; --grid: #30363d; --b: #b87a1c } }
text { fill: #1f2328; fill: var(--ink) }
.paper { fill: #fff; fill: var(--paper) }
.rate { fill: #2f7bd9; fill: var(--a) }
.cost { fill: #e8a33d; fill: var(--b) }
.grid { stroke: #d8dee4; stroke: var(--grid) }
.line { stroke: #1f2328; stroke: var(--ink) }
</style>
<rect class="paper" width="%[1]d" height="%[2]d" rx="6"/>
<text x="16" y="26" font-weight="600">One broker, neither syncs: times better than Kafka 4.4, as the median and the range of the rounds</text>
<rect class="rate" x="16" y="39" width="12" height="12"/><text x="34" y="50">more per second</text>
<rect class="cost" x="160" y="39" width="12" height="12"/><text x="178" y="50">less CPU for the same work</text>
`

const (
	chartWidth, chartLeft, chartRight = 860, 360, 790
	chartTop, chartBar, chartGap      = 70, 16, 12
)

// chart draws a bar for each row that has a ratio, from Kafka's line on an axis that doubles. Rows
// of one workload stand together.
func chart(rows []row) string {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return r.low == 0 || math.IsNaN(r.low) })
	first, last, bottom := -1.0, 2.0, chartTop // powers of two
	tops := make([]int, len(rows))
	for i, r := range rows {
		low, _, high := r.lead()
		first, last = min(first, math.Floor(math.Log2(low))), max(last, math.Ceil(math.Log2(high)))
		if i > 0 && rows[i-1].workload != r.workload {
			bottom += chartGap
		}
		tops[i], bottom = bottom, bottom+chartBar
	}
	x := func(lead float64) float64 {
		return chartLeft + (math.Log2(lead)-first)/(last-first)*(chartRight-chartLeft)
	}
	var svg strings.Builder
	draw := func(format string, args ...any) { svg.WriteString(fmt.Sprintf(format, args...) + "\n") }
	svg.WriteString(fmt.Sprintf(chartHead, chartWidth, bottom+36))
	for power := first; power <= last; power++ {
		class, label := "grid", fmt.Sprint(math.Exp2(power), "×")
		if power == 0 {
			class, label = "line", "Kafka"
		}
		draw(`<path class="%s" d="M%.1f %dV%d"/>`, class, x(math.Exp2(power)), chartTop-6, bottom+6)
		draw(`<text x="%.1f" y="%d" text-anchor="middle">%s</text>`, x(math.Exp2(power)), bottom+22, label)
	}
	for i, r := range rows {
		if i == 0 || rows[i-1].workload != r.workload {
			draw(`<text x="16" y="%d">%s</text>`, tops[i]+12, html.EscapeString(r.workload))
		}
		low, mid, high := r.lead()
		class := map[bool]string{false: "rate", true: "cost"}[isCost(r.figure)]
		draw(`<rect class="%s" x="%.1f" y="%d" width="%.1f" height="%d"/>`,
			class, x(min(mid, 1)), tops[i]+1, math.Abs(x(mid)-x(1)), chartBar-2)
		draw(`<path class="line" d="M%.1f %dv6m0 -3H%.1fm0 -3v6"/>`, x(low), tops[i]+chartBar/2-3, x(high))
		draw(`<text x="%.1f" y="%d">%s×</text>`, x(max(high, 1))+6, tops[i]+12, digits(mid))
	}
	return svg.String() + "</svg>\n"
}
