// Package archivemetrics exports a broker's status of tiered storage, backups and restores as
// Prometheus metrics.
//
// The values are those of `kctl store status` and `kctl backup status`. An unknown value has no
// series, because a lag of 0 would be read as "all uploaded".
package archivemetrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Collector exports the metrics of the status report that the function returns. It describes no
// metrics in advance, so a broker without an object store builds none of them when it starts.
type Collector func() kctlmsg.ArchiveStatus

// Describe implements prometheus.Collector.
func (Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (report Collector) Collect(out chan<- prometheus.Metric) {
	a, g := report(), gauges(out)
	if a.Store != "" {
		g.set("archive_halted",
			"1 if the broker is not allowed to write to its object store. `kctl doctor` shows the reason.",
			oneIf(a.HaltReason != ""))
		g.exportTopics(a)
	}
	if b := a.Backups; b != nil {
		g.set("backup_sweep_failing",
			"1 if the last garbage collection of the object store failed.", oneIf(b.GCError != ""))
		g.set("archive_check_failing",
			"1 if the controller's last check for objects missing from the object store failed.",
			oneIf(b.CheckError != ""))
	}
	if b := a.Backups; b != nil && b.CheckedMs > 0 {
		g.set("archive_lost_partitions",
			"Partitions whose objects are missing from the object store and cannot be uploaded again. There is "+
				"no series until the controller's first check.",
			float64(b.LostPartitions))
		g.set("backup_damaged",
			"Backups with one or more objects missing from the object store. There is no series until the "+
				"controller's first check.", float64(b.CorruptBackups))
	}
	if b := a.Backups; b != nil && b.Enabled {
		g.set("backup_last_good_timestamp_seconds",
			"Timestamp of the newest backup with no missing partitions or objects; 0 if there is none.",
			seconds(b.LastGoodMs))
		g.set("backup_interval_seconds",
			"Interval between backups, or 0 if backups are created only on demand. There is no series while no topic "+
				"is backed up.", seconds(b.IntervalMs))
		g.set("backup_failing",
			"1 if the last backup failed or skipped a partition.", oneIf(len(b.Failed) > 0))
	}
	if r := a.Restore; r != nil {
		g.set("restore_failed", "1 if the last restore has failed.", oneIf(r.State == kctlmsg.RestoreFailed))
		if r.State == kctlmsg.RestoreRunning {
			g.set("restore_left_bytes", "Bytes that a running restore has yet to copy.", float64(r.LeftBytes))
		}
	}
}

// gauges sends metrics to Prometheus. It skips negative values, which mean "unknown".
type gauges chan<- prometheus.Metric

func (g gauges) set(name, help string, value float64) {
	if value >= 0 {
		g <- prometheus.MustNewConstMetric(prometheus.NewDesc("karst_"+name, help, nil, nil), prometheus.GaugeValue, value)
	}
}

// exportTopics exports the metrics of each topic. A broker counts only the partitions that it
// leads, so the sum over all brokers is right. Every broker knows a topic's archived bytes, so only
// the controller exports those.
func (g gauges) exportTopics(a kctlmsg.ArchiveStatus) {
	byTopic := func(name, help string) func(string, float64) {
		d := prometheus.NewDesc("karst_archive_"+name, help, []string{"topic"}, nil)
		return func(topic string, value float64) {
			if value >= 0 {
				g <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, topic)
			}
		}
	}
	var (
		archived = byTopic("bytes",
			"Bytes of a topic in the object store, not counting data that only backups still need. Only the "+
				"controller reports it.")
		local = byTopic("local_bytes",
			"Bytes on disk of the tiered or backed-up partitions that this broker leads, by topic.")
		lag = byTopic("lag_bytes", "Bytes that this broker has yet to upload to the object store, by topic.")
		due = byTopic("lag_seconds",
			"How long this broker's oldest pending upload has been overdue, by topic. Records that are waiting to "+
				"fill an object, or for the next backup, are not overdue.")
		failing = byTopic("failing", "1 if the last upload of a partition that this broker leads failed, by topic.")
	)
	for _, t := range a.Topics {
		if a.Backups != nil {
			archived(t.Name, float64(t.ArchivedBytes))
		}
		if t.LedPartitions > 0 {
			local(t.Name, float64(t.LocalBytes))
			lag(t.Name, float64(t.LagBytes))
			due(t.Name, seconds(t.LagMs))
			failing(t.Name, oneIf(t.Error != ""))
		}
	}
}

func seconds(ms int64) float64 { return float64(ms) / 1000 }

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
