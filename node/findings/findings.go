// Package findings exports what `kctl doctor` finds as a metric, so that a new finding needs no
// gauge and no alert of its own.
//
// An examination asks every broker, and takes seconds if one is in trouble. So a scrape never waits
// for it: the scrape gets the last result, and orders the next. Without scrapes, nothing runs.
package findings

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/ops/health"
)

const (
	// The pause after an examination is pauseFactor times as long as that took, within these bounds.
	pauseFactor        = 100
	minPause, maxPause = 5 * time.Second, 30 * time.Second
	timeout            = 30 * time.Second
	// maxAge is how long a result counts. It allows for a scrape every two minutes.
	maxAge = 150 * time.Second
)

var (
	findingsDesc = prometheus.NewDesc("karst_findings",
		"Findings of `kctl doctor`, by id and severity. An id without findings has no series.",
		[]string{"id", "severity"}, nil)
	knownDesc = prometheus.NewDesc("karst_findings_known",
		"1 if `karst_findings` is current. 0 if it is absent because the last examination failed or is too old.",
		nil, nil)
	ageDesc = prometheus.NewDesc("karst_findings_age_seconds",
		"Time since the examination behind `karst_findings` began.", nil, nil)
)

// Exporter holds the result of the last examination.
type Exporter struct {
	reports func() bool
	examine func(context.Context) ([]health.Finding, error)
	wake    chan struct{}

	mu   sync.Mutex
	last result
}

type result struct {
	counts     map[series]int // nil: there is no result
	began, due time.Time      // due: of the next examination
}

type series struct {
	id       string
	severity health.Severity
}

// New returns an Exporter that has series only while reports is true.
func New(reports func() bool, examine func(context.Context) ([]health.Finding, error)) *Exporter {
	return &Exporter{reports: reports, examine: examine, wake: make(chan struct{}, 1)}
}

// Run makes the examinations that scrapes order, until ctx ends.
func (e *Exporter) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-e.wake:
			if !time.Now().Before(e.result().due) {
				e.renew(ctx)
			}
		}
	}
}

func (e *Exporter) renew(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r := result{began: time.Now()}
	if found, err := e.examine(ctx); err == nil && ctx.Err() == nil {
		r.counts = map[series]int{}
		for _, f := range found {
			r.counts[series{f.ID, f.Severity}]++
		}
	}
	r.due = time.Now().Add(min(max(pauseFactor*time.Since(r.began), minPause), maxPause))
	e.mu.Lock()
	defer e.mu.Unlock()
	e.last = r
}

func (e *Exporter) result() result {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.last
}

// For returns the metrics for a reader with a clearance.
func (e *Exporter) For(clearance health.Clearance) prometheus.Collector {
	return collector{e, clearance}
}

type collector struct {
	*Exporter
	clearance health.Clearance
}

// Describe implements prometheus.Collector.
func (collector) Describe(out chan<- *prometheus.Desc) {
	out <- findingsDesc
	out <- knownDesc
	out <- ageDesc
}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	if !c.reports() {
		return
	}
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	r := c.result()
	tick.Wake(c.wake)
	if r.counts == nil || time.Since(r.began) > maxAge {
		gauge(knownDesc, 0)
		return
	}
	gauge(knownDesc, 1)
	gauge(ageDesc, time.Since(r.began).Seconds())
	for s, n := range r.counts {
		if c.clearance >= health.ClearanceFor(s.id) {
			gauge(findingsDesc, float64(n), s.id, string(s.severity))
		}
	}
}
