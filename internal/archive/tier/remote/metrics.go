package remote

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	servedBytes, loadedBytes, misses, failures prometheus.Counter
}

func newMetrics(registry prometheus.Registerer, r *Reader) *metrics {
	with := promauto.With(registry)
	counter := func(name, help string) prometheus.Counter {
		return with.NewCounter(prometheus.CounterOpts{Name: "karst_archive_read_" + name, Help: help})
	}
	with.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "karst_archive_read_loads", Help: "Running or queued downloads of records from the object store.",
	}, func() float64 { return float64(r.loads.jobs()) })
	return &metrics{
		servedBytes: counter("served_bytes_total", "Bytes of records from the object store that were sent to consumers."),
		loadedBytes: counter("loaded_bytes_total",
			"Bytes of records downloaded from the object store for consumers."),
		misses:   counter("misses_total", "Reads that waited for a download from the object store."),
		failures: counter("failures_total", "Downloads from the object store that failed while a consumer was waiting."),
	}
}
