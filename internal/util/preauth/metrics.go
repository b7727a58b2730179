package preauth

import "github.com/prometheus/client_golang/prometheus"

func (l *Limiter) register(r prometheus.Registerer) {
	l.closed = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "karst_lobby_closed_total",
		Help: "Unauthenticated connections that were closed to make room for new ones, by port.",
	}, []string{"port"})
	if r == nil {
		return
	}
	l.closed.WithLabelValues(httpPort) // so that the metric exists before the first eviction
	r.MustRegister(l.closed,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "karst_lobby_connections", Help: "Open connections that are still unauthenticated.",
		}, func() float64 { slots, _ := l.Used(); return float64(slots) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "karst_lobby_used_bytes", Help: "Memory reserved for unauthenticated connections.",
		}, func() float64 { _, bytes := l.Used(); return float64(bytes) }),
	)
}

// Used returns the number of unauthenticated connections, and the bytes that they are charged.
func (l *Limiter) Used() (slots, bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.slots), l.mu.bytes
}
