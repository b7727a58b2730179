package transport

import "github.com/prometheus/client_golang/prometheus"

// metrics holds this package's metrics.
type metrics struct {
	accepted     *prometheus.CounterVec
	rejected     *prometheus.CounterVec
	connected    prometheus.Counter
	dialFailures prometheus.Counter
	calls        prometheus.Counter
	exited       prometheus.Counter
	collectors   []prometheus.Collector
}

func newMetrics() *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "karst_link_" + name, Help: help})
	}
	m := &metrics{
		accepted: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "karst_link_accepted_total",
			Help: "Connections accepted on the cluster port, by kind: R (Raft), K (requests between brokers), J " +
				"(joining brokers), C (web console).",
		}, []string{"kind"}),
		rejected: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "karst_link_turned_away_total", Help: "Connections to the cluster port that were rejected, by reason.",
		}, []string{"reason"}),
		connected: counter("control_connections_total",
			"Control connections opened by this broker. Each carries many concurrent requests to one other broker."),
		dialFailures: counter("dial_failures_total", "Failed attempts to connect to other brokers."),
		calls: counter("calls_total",
			"Requests that this broker sent to other brokers over shared control connections."),
		exited: counter("gone_total", "Times that this broker detected the exit of another broker's process."),
	}
	m.collectors = []prometheus.Collector{m.accepted, m.rejected, m.connected, m.dialFailures, m.calls, m.exited}
	return m
}

func (m *metrics) countRejection(reason string) { m.rejected.WithLabelValues(reason).Inc() }
