package cluster

import "github.com/prometheus/client_golang/prometheus"

// metrics holds this package's metrics.
type metrics struct {
	autoCreateDropped prometheus.Counter
	producerIDBlocks  prometheus.Counter
	fenced            prometheus.Counter
	unclean           prometheus.Counter
	recovered         prometheus.Counter
	behind            prometheus.Gauge
	pauses, pausedFor prometheus.CounterFunc
}

func newMetrics(l *LeadershipLease) *metrics {
	return &metrics{
		pauses: prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "karst_cluster_pauses_total", Help: "Number of times that the broker process was paused for more " +
				"than 500 ms.",
		}, func() float64 { return float64(l.pauseTotals().pauses) }),
		pausedFor: prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "karst_cluster_paused_seconds_total",
			Help: "Total duration of broker process pauses longer than 500 ms.",
		}, func() float64 { return l.pauseTotals().total.Seconds() }),
		autoCreateDropped: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_cluster_auto_create_dropped_total", Help: "Automatic topic creations dropped because the queue was full.",
		}),
		producerIDBlocks: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_cluster_producer_id_blocks_total",
			Help: "Producer id blocks allocated to this broker, excluding the first.",
		}),
		fenced: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_cluster_brokers_fenced_total",
			Help: "Number of times that this broker, as the controller, fenced a broker.",
		}),
		unclean: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_cluster_unclean_elections_total",
			Help: "Leader elections in which the new leader may be missing acknowledged records. Also counts each " +
				"partition that a broker continues to lead after losing records, for example after a disk loss or a repair.",
		}),
		recovered: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_cluster_recovered_elections_total",
			Help: "Leader elections that chose the replica with the longest log, because no replica was known " +
				"to have all committed records.",
		}),
		behind: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "karst_cluster_metadata_lag_entries",
			Help: "Metadata log lag of the slowest unfenced broker, in entries. Always 0 on brokers other than the controller.",
		}),
	}
}

func (m *metrics) collectors() []prometheus.Collector {
	return []prometheus.Collector{
		m.autoCreateDropped, m.producerIDBlocks, m.fenced, m.unclean, m.recovered, m.behind, m.pauses, m.pausedFor,
	}
}
