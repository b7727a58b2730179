package commitlog

import (
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// minEarlyBytes is the least amount of new data that justifies an early pass while a log still
// accepts writes.
const minEarlyBytes = 32 << 10

// dueEarly reports whether the log should be compacted regardless of its dirty ratio, because the
// disk is running out of space. A pass reads the whole log, so the new records must make up a
// minimum share of it. But once the disk rejects producers no more records will arrive, and a few
// tombstones can free a lot of space.
func (cp *Compactor) dueEarly(cleanBytes, newBytes int64) bool {
	space := cp.dir().space
	if space.Full() && !cp.config.Load().Internal {
		return newBytes > 0
	}
	return space.RunningOut() && newBytes >= max(minEarlyBytes, cleanBytes/16)
}

// rollEarly rolls the active segment if an early pass should include it, and returns the resulting
// cleanable range. It does not roll while some closed segment is not cleanable yet, because tiny
// segments would accumulate after that one.
func (cp *Compactor) rollEarly(now time.Time) (cleanableRange, error) {
	c, err := cp.cleanable(now)
	if err != nil || c.n+1 < len(c.segs) || !cp.dueEarly(c.cleanBytes, c.segs[c.n].size.Load()) {
		return c, err
	}
	cp.writer.mu.Lock()
	if err = cp.health.check(); err == nil {
		err = files.IgnoreDiskFull(cp.writer.rollLocked(cp.end.Load(), cp.wallClockAtLeast(now)))
	}
	cp.writer.mu.Unlock()
	if err := errors.Join(err, cp.log.Sync()); err != nil {
		return c, err
	}
	return cp.cleanable(now)
}

var errWorthRewriting = errors.New("the segments change, and their output fits")

// dryRunGroup reads a group of segments, without writing, until it knows whether to rewrite them
// and how many bytes the output may need. It skips a group in which nothing changes, and one whose
// output does not fit on the disk; compacting the later groups may free enough space for it.
func (p *compactionPass) dryRunGroup(g []*segment) (rewrite bool, bytes int64, err error) {
	size, room := totalSize(g), p.cp.dir().compactionSpace()
	if len(g) > 1 && size <= room && (len(g) > 3 || !p.cp.dir().space.NearlyFull()) { // merging small segments is worthwhile too
		return true, size, nil
	}
	trial, changed := *p, false
	trial.txns = p.txns.clone()
	trial.byOffset = p.keys == nil // the dry run must not consume the key map
	for _, s := range g {
		err := p.visitBatches(s, s.base, func(b batch.Batch) error {
			left, _, err := trial.filterBatch(b)
			bytes, changed = bytes+int64(len(left)), changed || isChanged(b, left)
			if err == nil && changed && size <= room {
				return errWorthRewriting
			}
			return err
		})
		if errors.Is(err, errWorthRewriting) {
			return true, size, nil
		} else if err != nil {
			return false, 0, err
		}
	}
	if changed && bytes <= max(room, pageSize) {
		return true, bytes, nil
	}
	if changed && p.noSpace == nil {
		p.noSpace = &files.FullError{Dir: p.cp.path(), Err: fmt.Errorf(
			"%s of disk space must be freed to compact the segment at offset %d", humanize.Size(bytes-room), g[0].base)}
	}
	p.txns, p.epoch, p.latest = trial.txns, trial.epoch, trial.latest
	return false, 0, nil
}

// isChanged reports whether left, the result of filterBatch, differs from its input b.
func isChanged(b, left batch.Batch) bool { return len(left) == 0 || &left[0] != &b[0] }

func (t *txnTracker) clone() *txnTracker {
	c := &txnTracker{aborted: t.aborted, open: maps.Clone(t.open), committed: maps.Clone(t.committed)}
	for id, txn := range c.open {
		c.open[id] = new(*txn)
	}
	return c
}

// freeReplaced unlinks the segments that the pass has replaced, if the disk needs their space.
func (p *compactionPass) freeReplaced() {
	if dir := p.cp.dir(); dir.space.NearlyFull() {
		_ = p.cp.trash.UnlinkExpired(time.Time{}) // retention retries, and reports a failure
		dir.remeasure()
	}
}
