package replica

import (
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// PeekBatches reads committed batches from a leader's own disk. Unlike a fetch, it counts as no traffic
// and loads nothing from the object store.
func PeekBatches(p *Partition, from int64, maxBytes int, wholeFirst bool) ([]byte, error) {
	if err := p.role.Load().checkLeader(); err != nil {
		return nil, err
	}
	s, err := p.log.Read(commitlog.ReadOptions{
		From: from, Before: p.log.HighWatermark(), MaxBytes: maxBytes, WholeFirst: wholeFirst,
	})
	if err != nil {
		return nil, err
	}
	defer s.Release()
	return s.Append(nil)
}

// PeekAbortedTxns lists the aborted transactions on this broker's disk that overlap [from, before).
func PeekAbortedTxns(p *Partition, from, before int64) ([]files.AbortedTxn, error) {
	return p.log.AbortedTxns(from, before)
}

// PeekOffsetForTime returns the first offset below before on this broker's disk whose timestamp is at least
// ts. It finds none if the log cannot be read.
func PeekOffsetForTime(p *Partition, ts, before int64) (offset int64, found bool) {
	at, found, err := p.log.OffsetForTime(ts, before)
	return at.Offset, found && err == nil
}
