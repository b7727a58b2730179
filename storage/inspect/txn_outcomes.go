package inspect

import (
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// TxnOutcome is the outcome of the transaction to which a batch belongs.
type TxnOutcome int

// A batch outside any transaction is TxnCommitted. A transaction is TxnUndecided if the log ends
// before its marker. So are its batches before a corrupt range: their marker may have been in that
// range, and the producer's next marker may then belong to another transaction.
const (
	TxnUndecided TxnOutcome = iota
	TxnCommitted
	TxnAborted
)

// WalkTxnOutcomes passes each intact batch of the log in dir to visit, except control batches. It
// continues after corruption, and returns the corrupt ranges. It needs only the .log files, which
// may begin at any offset, and reads them twice.
func WalkTxnOutcomes(fsys vfs.FS, dir string, visit func(batch.Batch, TxnOutcome) error) ([]commitlog.CorruptRange, error) {
	outcomes := map[int64]TxnOutcome{} // by the first offset of the transaction
	_, err := walkTransactions(fsys, dir, func(b batch.Batch, first int64) error {
		switch kind, _, _ := batch.ParseControl(b); kind { // a marker that cannot be read decides nothing
		case batch.ControlCommit:
			outcomes[first] = TxnCommitted
		case batch.ControlAbort:
			outcomes[first] = TxnAborted
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return walkTransactions(fsys, dir, func(b batch.Batch, first int64) error {
		switch {
		case b.Control():
			return nil
		case b.Transactional():
			return visit(b, outcomes[first])
		}
		return visit(b, TxnCommitted)
	})
}

// walkTransactions passes each intact batch to visit, with the first offset of its transaction.
// Corruption ends all open transactions.
func walkTransactions(fsys vfs.FS, dir string, visit func(b batch.Batch, first int64) error,
) (corruption []commitlog.CorruptRange, err error) {
	s, err := commitlog.NewCorruptionScan(commitlog.Options{FS: fsys, Dir: dir}, false)
	if err != nil {
		return nil, err
	}
	s.Found = nil // so far it can only have found offsets missing before the first segment
	open, found := map[int64]int64{}, 0
	s.Visit = func(b batch.Batch, _, _ int64) {
		if len(s.Found) > found {
			found = len(s.Found)
			clear(open)
		}
		first, begun := open[b.ProducerID()]
		if !begun {
			first = b.BaseOffset()
		}
		if b.Control() {
			delete(open, b.ProducerID())
		} else if b.Transactional() {
			open[b.ProducerID()] = first
		}
		if err == nil {
			err = visit(b, first)
		}
	}
	for i := 0; i < len(s.Bases) && err == nil; i++ {
		if unread := s.ScanSegment(i); unread != nil {
			name := filepath.Base(files.SegmentPath(dir, s.Bases[i], files.SuffixLog))
			rest := commitlog.CorruptRange{File: name, Reason: unread.Error()}
			s.Found = append(s.Found, commitlog.RepairTarget{CorruptRange: rest})
		}
	}
	for _, f := range s.Found {
		corruption = append(corruption, f.CorruptRange)
	}
	return corruption, err
}
