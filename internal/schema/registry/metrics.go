package registry

import "github.com/prometheus/client_golang/prometheus"

// Describe implements prometheus.Collector. It describes no metrics, so that registering the
// collector costs no time at startup.
func (s *Service) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector. It reports the registry's sizes as of the last request
// that this broker served.
func (s *Service) Collect(to chan<- prometheus.Metric) {
	add := func(name, help string, kind prometheus.ValueType, value int) {
		to <- prometheus.MustNewConstMetric(prometheus.NewDesc("karst_registry_"+name, help, nil, nil), kind, float64(value))
	}
	const counter, gauge = prometheus.CounterValue, prometheus.GaugeValue
	var versions, bytes, skipped int
	if now := s.copy.published.Load(); now != nil {
		c := now.state.Counts()
		versions, bytes, skipped = c.Versions, now.state.StoredBytes(), c.Skipped
	}
	add("calls_total", "Requests to the schema registry API.", counter, int(s.calls.Load()))
	add("loads_total", "Number of times that this broker has reloaded the schemas topic from the beginning.",
		counter, int(s.copy.loads.Load()))
	add("versions",
		"Subject versions in this broker's schema registry cache, as of the last registry request that the broker served.",
		gauge, versions)
	add("stored_bytes",
		"Estimated memory used by this broker's schema registry cache, as of the last registry request that the broker served.",
		gauge, bytes)
	add("skipped_records", "Unreadable records in the schemas topic.", gauge, skipped)
}
