package storage

import (
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/storage/commitlog"
)

// dirsMetrics holds the storage metrics. Gauges are computed at scrape time.
type dirsMetrics struct {
	d          *Dirs
	registry   prometheus.Registerer
	syncs      prometheus.Histogram
	syncErrors prometheus.Counter
	scrubbed   prometheus.Counter
	compaction cleanerMetrics
	registered []prometheus.Collector
}

func newDirsMetrics(d *Dirs) *dirsMetrics {
	m := &dirsMetrics{
		d: d, registry: d.o.Registerer,
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "karst_storage_sync_seconds", Help: "Duration of log syncs.",
			Buckets: prometheus.ExponentialBuckets(0.0002, 4, 9),
		}),
		syncErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_storage_sync_errors_total", Help: "Failed log syncs. Each takes its log directory offline.",
		}),
	}
	m.compaction = newCleanerMetrics()
	m.scrubbed = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "karst_storage_scrubbed_bytes_total", Help: "Bytes of closed segments checked by background " +
			"verification (scrubbing).",
	})
	if m.registry == nil {
		return m
	}
	for _, c := range append(m.compaction.all(), m.scrubbed, m.syncs, m.syncErrors, m) {
		if m.registry.Register(c) == nil {
			m.registered = append(m.registered, c)
		}
	}
	return m
}

func (m *dirsMetrics) unregister() {
	for _, c := range m.registered {
		m.registry.Unregister(c)
	}
}

func (m *dirsMetrics) observeSync(took time.Duration, failed bool) {
	m.syncs.Observe(took.Seconds())
	if failed {
		m.syncErrors.Inc()
	}
}

// cleanerMetrics counts what compaction does.
type cleanerMetrics struct {
	passes, errors, read, written, removed prometheus.Counter
	seconds                                prometheus.Histogram
}

func newCleanerMetrics() cleanerMetrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: "karst_storage_cleaner_" + name, Help: help})
	}
	return cleanerMetrics{
		passes:  counter("passes_total", "Completed compaction passes."),
		errors:  counter("errors_total", "Failed compaction passes, including passes over corrupt logs."),
		read:    counter("read_bytes_total", "Bytes of record batches read by compaction."),
		written: counter("written_bytes_total", "Bytes written by compaction."),
		removed: counter("removed_bytes_total", "Bytes reclaimed by compaction."),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "karst_storage_cleaner_seconds", Help: "Duration of compaction passes.",
			Buckets: prometheus.ExponentialBuckets(0.01, 4, 9),
		}),
	}
}

func (m *cleanerMetrics) all() []prometheus.Collector {
	return []prometheus.Collector{m.passes, m.errors, m.read, m.written, m.removed, m.seconds}
}

func (m *dirsMetrics) observeCompaction(s commitlog.CompactStats, took time.Duration, err error) {
	c := &m.compaction
	c.read.Add(float64(s.Read))
	c.written.Add(float64(s.Written))
	if err != nil {
		c.errors.Inc()
		return
	}
	c.passes.Inc()
	c.removed.Add(float64(max(0, s.Before-s.After)))
	c.seconds.Observe(took.Seconds())
}

// dirGauge is a gauge with one value for each log directory.
type dirGauge struct {
	desc  *prometheus.Desc
	value func(*directory) float64
}

func dirGauges() []dirGauge {
	gauge := func(name, help string, value func(*directory) float64) dirGauge {
		return dirGauge{prometheus.NewDesc("karst_storage_"+name, help, []string{"dir"}, nil), value}
	}
	flag := func(b bool) float64 {
		if b {
			return 1
		}
		return 0
	}
	return []dirGauge{
		gauge("dir_offline", "1 when the log directory is offline.",
			func(dir *directory) float64 { return flag(dir.offline() != nil) }),
		gauge("disk_full", "1 while produce requests are rejected because free space is below `karst.disk.reserve`.",
			func(dir *directory) float64 { return flag(dir.watch.space.Full()) }),
		gauge("disk_total_bytes", "Size of the disk that holds the log directory.",
			func(dir *directory) float64 { return float64(dir.total.Load()) }),
		gauge("disk_free_bytes", "Free bytes on the log directory's disk.",
			func(dir *directory) float64 { return float64(dir.free.Load()) }),
		gauge("logs", "Partitions in the log directory.",
			func(dir *directory) float64 { return float64(len(dir.table.slotsOf(dir))) }),
		gauge("held_logs", "Partitions in the log directory whose retention or compaction is blocked.",
			func(dir *directory) float64 { n, _ := dir.blockedLogs(); return float64(n) }),
		gauge("held_bytes",
			"Bytes in the log directory whose deletion or compaction is blocked. The `kctl doctor` finding "+
				"`retention-held` reports the cause.",
			func(dir *directory) float64 { _, n := dir.blockedLogs(); return float64(n) }),
		gauge("strays", "Number of stray logs: logs that this broker no longer uses but keeps in `-stray` directories.",
			func(dir *directory) float64 { return float64(len(dir.strays.list())) }),
		gauge("deleted_topic_bytes",
			"Bytes in the log directory that are retained so that deleted topics can be restored. The broker frees "+
				"them when the disk is filling up.",
			func(dir *directory) float64 { return float64(dir.retained.bytes.Load()) }),
		gauge("unsynced_age_seconds", "Age of the oldest unsynced append in the log directory; 0 if there is none.",
			func(dir *directory) float64 { return dir.unsyncedAge().Seconds() }),
		gauge("sync_overdue_seconds",
			"How long the log directory's sync is overdue, relative to `flush.ms` or "+
				"`karst.flush.interval.ms`; 0 while the disk keeps up.",
			func(dir *directory) float64 { return dir.syncOverdue().Seconds() }),
		gauge("journal_bytes", "Bytes in use in the log directory's journal; 0 if there is no journal.",
			func(dir *directory) float64 { return float64(dir.journal.size()) }),
		gauge("slowest_write_seconds", "Age of the oldest write or sync in flight in the log directory.",
			func(dir *directory) float64 { return dir.watch.oldestOpAge().Seconds() }),
	}
}

// blockedLogs counts the logs with blocked retention or compaction, and the affected bytes.
func (dir *directory) blockedLogs() (logs, bytes int64) {
	for _, l := range dir.table.logsOf(dir) {
		if h := l.CleanupBlocker(); h != nil {
			logs++
			bytes += h.Bytes
		}
	}
	return logs, bytes
}

// unsyncedAge returns the age of the oldest unsynced append.
func (dir *directory) unsyncedAge() time.Duration {
	var oldest time.Time
	for _, l := range dir.table.logsOf(dir) {
		if at := l.OldestUnsynced(); !at.IsZero() && (oldest.IsZero() || at.Before(oldest)) {
			oldest = at
		}
	}
	if oldest.IsZero() {
		return 0
	}
	return max(0, dir.o.Wall().Sub(oldest))
}

// Describe implements prometheus.Collector.
func (m *dirsMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, g := range dirGauges() {
		out <- g.desc
	}
	out <- openFilesDesc()
	out <- dirtyRatioDesc()
	out <- evictedDesc()
}

// Collect implements prometheus.Collector.
func (m *dirsMetrics) Collect(out chan<- prometheus.Metric) {
	for _, g := range dirGauges() {
		for _, dir := range m.d.dirs {
			out <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, g.value(dir), dir.path)
		}
	}
	out <- prometheus.MustNewConstMetric(openFilesDesc(), prometheus.GaugeValue, float64(m.d.cache.OpenCount()))
	out <- prometheus.MustNewConstMetric(dirtyRatioDesc(), prometheus.GaugeValue, math.Float64frombits(m.d.cleaner.dirty.Load()))
	evicted := &m.d.cache.Evictions
	for behind, n := range map[string]int64{"appends": evicted.AfterWrite.Load(), "readers": evicted.AfterRead.Load()} {
		out <- prometheus.MustNewConstMetric(evictedDesc(), prometheus.CounterValue, float64(n), behind)
	}
}

func evictedDesc() *prometheus.Desc {
	return prometheus.NewDesc("karst_storage_evicted_bytes_total",
		"Bytes of records that the broker evicted from the page cache after appending them or after consumers read "+
			"old records.",
		[]string{"behind"}, nil)
}

func openFilesDesc() *prometheus.Desc {
	return prometheus.NewDesc("karst_storage_open_files", "Open log files and memory mappings.", nil, nil)
}

func dirtyRatioDesc() *prometheus.Desc {
	return prometheus.NewDesc("karst_storage_cleaner_dirty_ratio", "Largest dirty ratio of a compacted log at the last check.", nil, nil)
}
