package findings

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/ops/health"
)

var (
	findingsDesc = prometheus.NewDesc("karst_findings",
		"Number of `kctl doctor` findings, by id and severity. An accepted (silenced) warning counts as info. An id "+
			"without findings has no series.",
		[]string{"id", "severity"}, nil)
	knownDesc = prometheus.NewDesc("karst_findings_known",
		"1 if `karst_findings` is up to date; 0 if that metric is absent because the last health check failed or is too old.",
		nil, nil)
	ageDesc = prometheus.NewDesc("karst_findings_age_seconds",
		"Time since the start of the health check that produced `karst_findings`.", nil, nil)
)

type series struct {
	id       string
	severity health.Severity
}

// Collector returns the metrics of the findings that a scraper with the given clearance may see.
func (e *Checker) Collector(clearance health.AccessLevel) prometheus.Collector {
	return collector{e, clearance}
}

type collector struct {
	*Checker
	clearance health.AccessLevel
}

// Describe implements prometheus.Collector.
func (collector) Describe(out chan<- *prometheus.Desc) {
	out <- findingsDesc
	out <- knownDesc
	out <- ageDesc
}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	if !c.o.ExportsMetrics() {
		return
	}
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	r := c.LastResult()
	if !r.Succeeded() {
		gauge(knownDesc, 0)
		return
	}
	gauge(knownDesc, 1)
	gauge(ageDesc, time.Since(r.Began).Seconds())
	counts := map[series]int{}
	for _, f := range r.Findings {
		if f.Accepted {
			f.Severity = health.Info
		}
		counts[series{f.ID, f.Severity}]++
	}
	for s, n := range counts {
		if c.clearance >= health.RequiredAccess(s.id) {
			gauge(findingsDesc, float64(n), s.id, string(s.severity))
		}
	}
}
