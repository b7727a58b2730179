package coordinator

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are karst_txn_*, of the transactions that this broker coordinates or writes markers for.
type metrics struct {
	committed, aborted, completed, timedOut, expired, conflicts, rewritten prometheus.Counter
	parked, unsyncedIDs                                                    prometheus.Gauge

	droppedIDs, droppedProducers prometheus.Counter
	producers                    prometheus.Gauge
}

func newMetrics(o Options) *metrics {
	r := o.Registry
	promauto.With(r).NewGaugeFunc(prometheus.GaugeOpts{Name: "karst_txn_ids", Help: "Number of transactional ids in " +
		"the cluster."},
		func() float64 { return float64(o.Quorum.Image().TxnCount()) })
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(r).NewCounter(prometheus.CounterOpts{Name: "karst_txn_" + name, Help: help})
	}
	gauge := func(name, help string) prometheus.Gauge {
		return promauto.With(r).NewGauge(prometheus.GaugeOpts{Name: "karst_txn_" + name, Help: help})
	}
	return &metrics{
		producers: gauge("producers", "Idempotent and transactional producers tracked in memory, counted once "+
			"per replica."),
		droppedIDs: counter("dropped_ids_total", "Idle transactional ids that were evicted early because of "+
			"the memory limit."),
		droppedProducers: counter("dropped_producers_total", "Idle producers whose state was evicted early from a "+
			"replica because of the memory limit."),
		parked: gauge("parked",
			"Committed or aborted transactions whose marker cannot be written to one of their partitions yet."),
		unsyncedIDs: gauge("kept_ids",
			"Transactional ids with a finished transaction whose markers are not yet synced to disk on all in-sync replicas."),
		rewritten: counter("markers_rewritten_total",
			"Transaction markers that this broker rewrote because they were missing from a log."),
		committed: counter("commits_total", "Transactions that clients committed."),
		aborted:   counter("aborts_total", "Transactions that clients aborted."),
		completed: counter("completed_total", "Transactions whose markers were written to all their partitions."),
		timedOut:  counter("timeouts_total", "Transactions that were aborted because they timed out."),
		expired:   counter("expired_ids_total", "Unused transactional ids that expired."),
		conflicts: counter("conflicts_total", "Transaction state changes retried after a conflict with a concurrent change."),
	}
}

func (m *metrics) countEndedTxn(commit bool) {
	if commit {
		m.committed.Inc()
		return
	}
	m.aborted.Inc()
}
