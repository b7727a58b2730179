package replica

import (
	"context"
	"iter"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// LocalLog is the log of one of this broker's replicas, which need not have a role yet. It is only
// for reading.
type LocalLog struct {
	*commitlog.Log
	At   metadata.TxnPartition
	Meta *metadata.Partition
}

// LocalLogs iterates over the logs that this cluster's producers write to, which excludes those
// that a mirror or a restore is ingesting. It can be called as soon as RecoverLogs has returned.
func (s *Set) LocalLogs(im *metadata.Image) iter.Seq[LocalLog] {
	return func(yield func(LocalLog) bool) {
		s.AllLogs(im)(func(l LocalLog) bool { return l.Meta.Ingest.SourceOwnsLog() || yield(l) })
	}
}

// AllLogs is like LocalLogs, but includes the ingesting logs.
func (s *Set) AllLogs(im *metadata.Image) iter.Seq[LocalLog] {
	return func(yield func(LocalLog) bool) {
		for t := range im.Topics() {
			for i := range t.Partitions {
				m := &t.Partitions[i]
				if !slices.Contains(m.Replicas, s.self) {
					continue
				}
				log, ok := s.dirs.Get(files.TopicPartition{Topic: t.Name, Partition: int32(i)})
				if ok && !yield(LocalLog{log, metadata.TxnPartition{Topic: t.ID, Partition: int32(i)}, m}) {
					return
				}
			}
		}
	}
}

// Scan is like Partition.ScanCommitted, but reads only from the local disk, and also above the high
// watermark.
func (l LocalLog) Scan(ctx context.Context, from, end int64, f func(batch.Batch) error) error {
	var buf []byte
	for from < end && ctx.Err() == nil {
		slice, err := l.Read(commitlog.ReadOptions{From: from, Before: end, MaxBytes: 1 << 20, WholeFirst: true})
		if err != nil {
			return err
		}
		buf, err = slice.Append(buf[:0])
		slice.Release()
		if err != nil {
			return err
		}
		next, err := scanBuffer(buf, from, end, f)
		if err != nil || next <= from {
			return err
		}
		from = next
	}
	return ctx.Err()
}

// ReportAbortedTxnLoss stores a data loss report for a transaction that is aborted although it may
// have been committed.
func (s *Set) ReportAbortedTxnLoss(l LocalLog, r incomplete.Range, why string) error {
	return s.dirs.ReportLoss(l.Log, incomplete.Loss{Range: r, Reason: why}, "")
}
