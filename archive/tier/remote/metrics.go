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
		Name: "karst_archive_read_loads", Help: "Loads of archived records that run or wait.",
	}, func() float64 { return float64(r.loads.jobs()) })
	return &metrics{
		servedBytes: counter("served_bytes_total", "Bytes of archived records given to readers."),
		loadedBytes: counter("loaded_bytes_total",
			"Bytes of archived records loaded from the object store for readers."),
		misses:   counter("misses_total", "Reads that had to wait for archived records to be loaded."),
		failures: counter("failures_total", "Loads of archived records that failed while a reader waited."),
	}
}
