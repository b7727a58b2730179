package page

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Chart is a series that the server draws as SVG. The browser adds the value under the pointer.
type Chart struct {
	Title, Line, Area string
	Now, Peak         any
	Scale             []any  // the y-axis labels, from the top; none if no point is known
	Times             []tick // the x-axis labels
	Values            string // the text of each point, separated by |
	Marks             []placedMark
}

type tick struct{ At, Text string }

// ChartEventMarker is an event that charts show at its time.
type ChartEventMarker struct {
	At   time.Time
	Tone Tone
	Text string
}

type placedMark struct {
	ChartEventMarker
	X int
}

const (
	chartWidth = 600
	maxPoints  = 300
	maxMarks   = 30
)

// AddChart adds a series of one point per minute that ends with the present value.
func AddChart[U ~int64](p *Page, title string, start time.Time, points []int64, now U) {
	end := time.Now()
	points = append(slices.Clone(points), int64(now))
	if n := len(points); n > 1 && points[n-2] < 0 { // this minute has not been measured yet
		points[n-2] = int64(now)
	}
	marked := func(m ChartEventMarker) bool { return m.At.After(start) && !m.At.After(start.Add(time.Minute)) }
	for len(points) > 2 && points[0] < 0 && !slices.ContainsFunc(p.Marks, marked) { // a short series is stretched to the full width
		points, start = points[1:], start.Add(time.Minute)
	}
	points = downsample(points)
	peak := slices.Max(points)
	_, binary := any(now).(Rate)
	top := roundUp(peak, binary)
	c := Chart{Title: title, Now: now, Peak: U(peak)}
	if peak >= 0 {
		c.Scale = []any{U(top), U(top / 2), U(0)}
	}
	c.Line, c.Area = svgPaths(points, top)
	values := make([]string, len(points))
	for i, point := range points {
		values[i] = cellOf(U(point)).Text
	}
	c.Values = strings.Join(values, "|")
	span := max(end.Sub(start), time.Second)
	layout := "15:04"
	if span < 3*time.Minute {
		layout = time.TimeOnly
	}
	for _, at := range []time.Time{start, start.Add(span / 2), end} {
		c.Times = append(c.Times, tick{formatInstant(at), at.UTC().Format(layout)})
	}
	for _, m := range p.Marks {
		if m.At.After(start) && len(c.Marks) < maxMarks {
			c.Marks = append(c.Marks, placedMark{m, min(chartWidth, int(chartWidth*m.At.Sub(start)/span))})
		}
	}
	p.Charts = append(p.Charts, c)
}

// roundUp returns the top of an axis: a round, even number of units that is at least n.
func roundUp(n int64, binary bool) int64 {
	if n > 1<<56 { // the steps would overflow
		return n
	}
	unit := int64(1)
	for binary && n > 1000*unit {
		unit *= 1024
	}
	for ; ; unit *= 10 {
		for _, step := range []int64{2, 4, 6, 10} {
			if n <= step*unit {
				return step * unit
			}
		}
	}
}

// downsample shortens a long series, and keeps its peaks.
func downsample(all []int64) (points []int64) {
	for chunk := range slices.Chunk(all, 1+len(all)/maxPoints) {
		points = append(points, slices.Max(chunk))
	}
	return points
}

// svgPaths draws points into a box of 600 by 100. Unknown points leave gaps.
func svgPaths(points []int64, top int64) (line, area string) {
	x := func(i int) int { return chartWidth * i / max(1, len(points)-1) }
	for i := 0; i < len(points); i++ {
		var run []string
		first := i
		for ; i < len(points) && points[i] >= 0; i++ {
			run = append(run, fmt.Sprintf("%d %.0f", x(i), 100-100*float64(points[i])/float64(top)))
		}
		if len(run) > 0 {
			path := "M" + strings.Join(run, "L")
			line += path + "h0"
			area += fmt.Sprintf("%sV100H%dZ", path, x(first))
		}
	}
	return line, area
}
