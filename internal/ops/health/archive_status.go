package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ArchiveReports is the status of tiered storage, backups and restores. It has one report from each
// broker that responded.
type ArchiveReports []kctlmsg.ArchiveStatus

// HasArchive reports whether any responding broker has an object store or reports a restore.
func (c Cluster) HasArchive() bool {
	return slices.ContainsFunc(c.RegisteredBrokers(), func(m RegisteredBroker) bool { return m.Node.Archive })
}

// StoreURL returns the URL of the object store, or "" if no broker has one.
func (a ArchiveReports) StoreURL() string {
	for _, r := range a {
		if r.Store != "" {
			return r.Store
		}
	}
	return ""
}

// backsUpByDefault reports whether some broker has karst.backup=true.
func (a ArchiveReports) backsUpByDefault() bool {
	return slices.ContainsFunc(a, func(r kctlmsg.ArchiveStatus) bool { return r.BackupDefault })
}

// Backups returns the controller's backup status, or nil if the controller has not responded.
func (a ArchiveReports) Backups() *kctlmsg.BackupStatus {
	for _, r := range a {
		if r.Backups != nil {
			return r.Backups
		}
	}
	return nil
}

// Restore returns the status of the last restore, or nil if there is none or the controller has not
// responded.
func (a ArchiveReports) Restore() *kctlmsg.RestoreStatus {
	for _, r := range a {
		if r.Restore != nil {
			return r.Restore
		}
	}
	return nil
}

// restoresCluster reports whether a restore of the whole cluster runs or has failed.
func (a ArchiveReports) restoresCluster() bool {
	return a.Restore().Unfinished() && a.Restore().Topic == ""
}

// Topics merges the leaders' reports into one for each topic, sorted by name. The Upload of a topic
// is unknown unless each of its partitions has exactly one leader that reported. Topics that the
// user may not describe are left out.
func (a ArchiveReports) Topics() (topics []kctlmsg.ArchivedTopic) {
	sums := map[string]kctlmsg.ArchivedTopic{}
	for _, r := range a {
		for _, t := range r.Topics {
			if sum, ok := sums[t.Name]; ok {
				t.LedPartitions, t.UploadStatus = sum.LedPartitions+t.LedPartitions, addUploads(sum.UploadStatus, t.UploadStatus)
				t.Partitions = slices.Concat(sum.Partitions, t.Partitions)
			}
			sums[t.Name] = t
		}
	}
	delete(sums, kctlmsg.HiddenName)
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		t := sums[name]
		t.UploadStatus = uploadIfAllReported(t.UploadStatus, t.LedPartitions, t.PartitionCount)
		slices.SortFunc(t.Partitions, func(p, q kctlmsg.ArchivedPartition) int {
			return cmp.Compare(p.Partition, q.Partition)
		})
		topics = append(topics, t)
	}
	return topics
}

// Total sums up all topics, including those that the user may not describe. Every broker's report
// lists all topics, so their sizes are not added across brokers.
func (a ArchiveReports) Total() (archivedBytes int64, u kctlmsg.UploadStatus) {
	var led, partitions int
	for _, r := range a {
		bytes, listed := int64(0), 0
		for _, t := range r.Topics {
			bytes, listed, led = bytes+t.ArchivedBytes, listed+t.PartitionCount, led+t.LedPartitions
			u = addUploads(u, t.UploadStatus)
		}
		archivedBytes, partitions = max(archivedBytes, bytes), max(partitions, listed)
	}
	return archivedBytes, uploadIfAllReported(u, led, partitions)
}

// uploadIfAllReported marks the summed upload status as unknown, unless the number of reporting
// leaders equals the number of partitions.
func uploadIfAllReported(u kctlmsg.UploadStatus, led, partitions int) kctlmsg.UploadStatus {
	if led != partitions {
		u.LocalBytes, u.LagBytes, u.LagMs = -1, -1, -1
	}
	return u
}

func addUploads(a, b kctlmsg.UploadStatus) kctlmsg.UploadStatus {
	ifKnown := func(x, y, result int64) int64 {
		if x < 0 || y < 0 {
			return -1
		}
		return result
	}
	return kctlmsg.UploadStatus{
		LocalBytes: ifKnown(a.LocalBytes, b.LocalBytes, a.LocalBytes+b.LocalBytes),
		LagBytes:   ifKnown(a.LagBytes, b.LagBytes, a.LagBytes+b.LagBytes),
		LagMs:      ifKnown(a.LagMs, b.LagMs, max(a.LagMs, b.LagMs)),
		Error:      cmp.Or(a.Error, b.Error),
	}
}

// Summary returns the status as one line, or "" if there is no object store.
func (a ArchiveReports) Summary(now time.Time) string {
	if a.StoreURL() == "" {
		return ""
	}
	archived, u := a.Total()
	return fmt.Sprintf("object store %s: %s; last good backup: %s",
		a.StoreURL(), FormatUploadStatus(archived, u), LastBackupText(a.Backups(), now))
}

// FormatUploadStatus summarizes how many bytes of some partitions are local, archived and waiting
// for upload.
func FormatUploadStatus(archivedBytes int64, u kctlmsg.UploadStatus) string {
	size := func(n int64) string {
		if n < 0 {
			return "unknown"
		}
		return humanize.Size(n)
	}
	text := fmt.Sprintf("local %s, archived %s, to upload %s", size(u.LocalBytes), size(archivedBytes), size(u.LagBytes))
	if u.LagMs >= time.Minute.Milliseconds() {
		text += " (overdue by " + millisText(u.LagMs) + ")"
	}
	return text
}

// LastBackupText describes the age of the newest complete backup.
func LastBackupText(b *kctlmsg.BackupStatus, now time.Time) string {
	switch {
	case b == nil || b.LastGoodMs < 0:
		return "unknown"
	case b.LastGoodMs > 0:
		return millisText(max(0, now.UnixMilli()-b.LastGoodMs)) + " ago"
	case b.CorruptBackups > 0:
		return "none, backup objects are missing"
	case b.Enabled:
		return "none yet"
	}
	return "none, backups are disabled"
}
