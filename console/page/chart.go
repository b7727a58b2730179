package page

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Chart is a series that the server draws as SVG.
type Chart struct {
	Title, Line, Area, From string
	Now, Peak               any
}

// AddChart adds a series of one point per minute that ends with the present value.
func AddChart[U ~int64](p *Page, title string, start time.Time, points []int64, now U) {
	points = append(slices.Clone(points), int64(now))
	for len(points) > 1 && points[0] < 0 { // a young series gets the whole width
		points, start = points[1:], start.Add(time.Minute)
	}
	if len(points) == 1 {
		points, start = append(points, points[0]), time.Now()
	}
	c := Chart{Title: title, Now: now, Peak: U(slices.Max(points)), From: start.UTC().Format("Jan 2 15:04")}
	c.Line, c.Area = paths(points)
	p.Charts = append(p.Charts, c)
}

// paths draws points into a box of 600 by 100. Unknown points leave gaps; long series keep their peaks.
func paths(all []int64) (line, area string) {
	var points []int64
	peak := int64(1)
	for chunk := range slices.Chunk(all, 1+len(all)/300) {
		points = append(points, slices.Max(chunk))
		peak = max(peak, slices.Max(chunk))
	}
	x := func(i int) int { return 600 * i / max(1, len(points)-1) }
	for i := 0; i < len(points); i++ {
		var run []string
		first := i
		for ; i < len(points) && points[i] >= 0; i++ {
			run = append(run, fmt.Sprintf("%d %.0f", x(i), 100-100*float64(points[i])/float64(peak)))
		}
		if len(run) > 0 {
			path := "M" + strings.Join(run, "L")
			line += path + "h0"
			area += fmt.Sprintf("%sV100H%dZ", path, x(first))
		}
	}
	return line, area
}
