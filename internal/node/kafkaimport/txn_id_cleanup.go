package kafkaimport

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/storage/files"
)

// RemoveImportedTxnIDs removes each imported transactional id from Kafka's __transaction_state,
// once its imported transaction has ended. It returns when none is left or ctx ends.
//
// Karst continues to use Kafka's producer ids and raises their epochs. If Kafka started on the
// directory again, it would assign the old epochs, which the partitions reject. Without the
// transactional ids, it gives each producer a new producer id. Until a transaction has ended, Kafka
// needs its record to end it.
func (o Options) RemoveImportedTxnIDs(ctx context.Context, q *quorum.Quorum) {
	if err := o.releaseTxns(ctx, q); err != nil {
		o.Logger.Warn("cannot remove the imported transactional ids from "+txnTopic+"; will retry at the next startup",
			"err", err)
	}
}

func (o Options) releaseTxns(ctx context.Context, q *quorum.Quorum) error {
	logs, err := o.txnLogs()
	if err != nil {
		return err
	}
	sub := q.Subscribe()
	defer sub.Close()
	for last := false; ; {
		im := q.Image()
		for _, l := range logs {
			if err := o.releaseEnded(l, im); err != nil {
				return err
			}
		}
		if logs = slices.DeleteFunc(logs, func(l *txnLog) bool { return len(l.txns) == 0 }); len(logs) == 0 {
			break
		}
		if last {
			return nil
		}
		_, _, err := sub.Next(ctx)
		last = err != nil
	}
	s := o.loadState()
	s.ReleaseTxns = false
	return o.saveState(s)
}

// txnLogs reads the partitions of __transaction_state. It skips those that the import could not read either.
func (o Options) txnLogs() (logs []*txnLog, err error) {
	for _, dir := range o.Config.LogDirs {
		entries, err := o.FS.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if tp, kind := files.ParseDirName(e.Name()); kind != "" || tp.Topic != txnTopic {
				continue
			}
			if l, err := readTxnLog(o.FS, filepath.Join(dir, e.Name()), false); err == nil {
				logs = append(logs, l)
			}
		}
	}
	return logs, nil
}

func (o Options) releaseEnded(l *txnLog, im *metadata.Image) error {
	var ended []string
	l.txns = slices.DeleteFunc(l.txns, func(t kafkaTxn) bool {
		now, ok := im.Txn(t.ID)
		if ok && t.inProgress() && now.StartedMillis == t.StartedMillis {
			return false
		}
		ended = append(ended, t.ID)
		return true
	})
	if len(ended) == 0 {
		return nil
	}
	return l.appendTombstones(o.FS, ended, o.Wall().UnixMilli())
}
