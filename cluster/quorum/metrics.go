package quorum

import (
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"

	"github.com/karstlog/karst/internal/util/promutil"
)

// metrics holds this package's metrics. Those of the store are read at scrape time.
type metrics struct {
	storeSeconds  prometheus.Histogram
	storeEntries  prometheus.Histogram
	storeFailures prometheus.Counter
	entrySeconds  prometheus.Histogram
	entryCommands prometheus.Histogram
	entryBytes    prometheus.Counter
	forwarded     prometheus.Counter
	restarts      prometheus.Counter
	bolt          func() bbolt.Stats // nil if the log is kept in memory
	collectors    []prometheus.Collector
}

func newMetrics() *metrics {
	seconds := prometheus.ExponentialBuckets(0.0001, 2, 16)
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: "karst_quorum_" + name, Help: help, Buckets: buckets})
	}
	counts := prometheus.ExponentialBuckets(1, 2, 10)
	m := &metrics{
		storeSeconds: histogram("store_seconds", "Time to write entries to the metadata log and sync them.", seconds),
		storeEntries: histogram("store_entries", "Number of entries per write to the metadata log.", counts),
		entrySeconds: histogram("entry_seconds", "Time from proposing a metadata log entry to applying it.", seconds),
		entryCommands: histogram("entry_commands",
			"Number of metadata changes batched into each metadata log entry.", counts),
		storeFailures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_quorum_store_failures_total", Help: "Writes to the metadata log that failed or took too long.",
		}),
		entryBytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_quorum_entry_bytes_total", Help: "Bytes of metadata changes proposed to the metadata log.",
		}),
		forwarded: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_quorum_forwarded_total",
			Help: "Metadata changes that this broker forwarded to the controller.",
		}),
		restarts: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_quorum_restarts_total",
			Help: "Number of times that this broker restarted its Raft module because it received the same metadata " +
				"snapshot twice without making progress.",
		}),
	}
	m.collectors = []prometheus.Collector{
		m.storeSeconds, m.storeEntries, m.entrySeconds, m.entryCommands, m.storeFailures, m.entryBytes, m.forwarded, m.restarts,
	}
	return m
}

func (m *metrics) observeWrite(entries int, took time.Duration, err error) {
	m.storeSeconds.Observe(took.Seconds())
	m.storeEntries.Observe(float64(entries))
	if err != nil {
		m.storeFailures.Inc()
	}
}

func (m *metrics) observeEntry(commands, bytes int, took time.Duration) {
	m.entrySeconds.Observe(took.Seconds())
	m.entryCommands.Observe(float64(commands))
	m.entryBytes.Add(float64(bytes))
}

// register registers the metrics, including those that are read from q at scrape time.
func (m *metrics) register(r prometheus.Registerer, q *Quorum) error {
	gauge := func(name, help string, f func() float64) {
		m.collectors = append(m.collectors, prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "karst_quorum_" + name, Help: help}, f))
	}
	gauge("image_index",
		"Position in the metadata log of the last change that this broker has applied.",
		func() float64 { return float64(q.Image().Index()) })
	gauge("apply_lag_entries", "Metadata log entries that have not been applied yet.", q.applyLag)
	gauge("snapshot_lag_entries", "Metadata log entries applied since the last snapshot.", q.snapshotLag)
	gauge("leader", "1 while this broker is the leader of the metadata log (the controller).", func() float64 {
		if q.IsLeader() {
			return 1
		}
		return 0
	})
	gauge("queued_commands",
		"Metadata changes waiting to be proposed to the metadata log.",
		func() float64 { return float64(q.queue.queuedCommands()) })
	gauge("file_bytes", "Size of the metadata log file.", q.fileBytes)
	if m.bolt != nil {
		page := float64(os.Getpagesize())
		gauge("file_free_bytes",
			"Bytes of free pages in the metadata log file.",
			func() float64 { return float64(m.bolt().FreePageN) * page })
		gauge("file_free_list_bytes", "Memory used by the free-page list of the metadata log file.",
			func() float64 { return float64(m.bolt().FreelistInuse) })
	}
	return promutil.Register(r, m.collectors...)
}

func (q *Quorum) applyLag() float64 {
	node := q.node.Load()
	if node == nil {
		return 0
	}
	return float64(node.LastIndex()) - float64(node.AppliedIndex())
}

func (q *Quorum) snapshotLag() float64 {
	list, err := q.snaps.List()
	if err != nil || len(list) == 0 {
		return float64(q.Image().Index())
	}
	return max(0, float64(q.Image().Index())-float64(list[0].Index))
}

func (q *Quorum) fileBytes() float64 {
	info, err := os.Stat(q.log.path)
	if q.o.Dir == "" || err != nil {
		return 0
	}
	return float64(info.Size())
}
