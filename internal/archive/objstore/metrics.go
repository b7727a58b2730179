package objstore

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics counts the requests of clients.
type Metrics struct {
	requests, errors, bytes, seconds *prometheus.CounterVec
}

// NewMetrics registers the metrics with r.
func NewMetrics(r prometheus.Registerer) *Metrics {
	counter := func(name, help string) *prometheus.CounterVec {
		c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"op"})
		for _, op := range []Op{OpPut, OpGet, OpList, OpDelete} {
			c.WithLabelValues(string(op))
		}
		r.MustRegister(c)
		return c
	}
	return &Metrics{
		requests: counter("karst_store_requests_total", "Requests to the object store, retries included, by op."),
		errors: counter("karst_store_errors_total",
			"Requests to the object store that failed or timed out, by op. Requests for objects that do not exist "+
				"are not counted."),
		bytes: counter("karst_store_bytes_total",
			"Bytes written to and read from the object store, by op (put or get). Always 0 for list and delete."),
		seconds: counter("karst_store_request_seconds_total", "Time spent in requests to the object store, by op."),
	}
}

func (m *Metrics) observe(op Op, took time.Duration, bytes int64, err error) {
	if m == nil {
		return
	}
	m.requests.WithLabelValues(string(op)).Inc()
	m.bytes.WithLabelValues(string(op)).Add(float64(bytes))
	m.seconds.WithLabelValues(string(op)).Add(took.Seconds())
	if _, ofBody := errors.AsType[bodyError](err); err != nil && !ofBody && !errors.Is(err, ErrNotFound) {
		m.errors.WithLabelValues(string(op)).Inc()
	}
}
