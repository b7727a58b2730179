package node

import (
	"cmp"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/karstlog/karst/internal/util/taskhealth"
)

// registerMetrics registers the process-wide and node-wide metrics.
func (n *Node) registerMetrics() {
	version := cmp.Or(n.o.Version, "unknown")
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "karst_build_info",
		Help:        "Always 1; the `version` label contains the broker's version.",
		ConstLabels: prometheus.Labels{"version": version},
	})
	build.Set(1)
	n.registry.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), build,
		failureMetrics(n.failures),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "karst_ready", Help: "1 while `/readyz` reports ready.",
		}, func() float64 {
			if len(n.notReadyReasons()) > 0 {
				return 0
			}
			return 1
		}),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "karst_uptime_seconds", Help: "Time since the broker started."}, func() float64 {
			return time.Since(n.started).Seconds()
		}),
	)
}

// failureMetrics exports a series for each kind of background work, even while that work does not
// fail.
func failureMetrics(failures *taskhealth.Tracker) prometheus.Collector {
	count := prometheus.NewDesc("karst_background_failures",
		"Background jobs whose last attempt failed, by `part`, such as `compaction`.", []string{"part"}, nil)
	seconds := prometheus.NewDesc("karst_background_failing_seconds",
		"How long background work has been failing, by `part`, such as `compaction`.", []string{"part"}, nil)
	return prometheus.CollectorFunc(func(to chan<- prometheus.Metric) {
		byPart := map[taskhealth.Kind]taskhealth.FailureSummary{}
		for _, s := range failures.FailureSummaries() {
			byPart[s.Kind] = s
		}
		for _, part := range taskhealth.Kinds() {
			s := byPart[part]
			to <- prometheus.MustNewConstMetric(count, prometheus.GaugeValue, float64(s.Count), string(part))
			to <- prometheus.MustNewConstMetric(seconds, prometheus.GaugeValue, s.For.Seconds(), string(part))
		}
	})
}
