package sim

import (
	"errors"
	"math"
	"path"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/journal"
)

// openJournal gives a starting broker its journal. The files are small, so that they fill.
func (n *node) openJournal() {
	o := journal.Options{
		FS: n.disk, Dir: logDir, Run: n.incarnation, MinFileBytes: 16 << 10, MaxFileBytes: 64 << 10, MaxLogs: math.MaxInt,
	}
	n.journal, n.retirement = journal.New(o), nil
}

// syncByJournal reports whether the journal has made a log durable.
func (r *replica) syncByJournal() bool {
	if !r.n.w.o.Journal {
		return false
	}
	requests := []journal.SyncRequest{{Log: r.log}}
	if err := errors.Join(r.n.journal.Sync(requests), r.n.journal.PrepareNextFile()); err != nil {
		r.n.w.fail("%s: journal: %v", r, err)
	}
	return requests[0].Synced
}

func (n *node) leaveJournal(p part) error { return n.journal.InvalidateLog(path.Base(n.dirOf(p))) }

// retireJournal occasionally begins to retire journal files, and syncs some more of the logs that
// those files cover.
func (n *node) retireJournal() {
	if n.retirement == nil && n.journal.Bytes() > 0 && n.w.chance(0.2) {
		scope := journal.ScopeSealedFiles
		for scope < journal.ScopeAllFiles && n.w.chance(0.5) {
			scope++
		}
		n.retirement, n.retiredLogs = n.journal.BeginFileRemoval(scope), 0
	}
	if n.retirement == nil || n.w.now < n.syncsFrom {
		return
	}
	var err error
	sync := func(l *commitlog.Log) error {
		for _, r := range n.replicas {
			if r.log == l {
				defer r.synced()
			}
		}
		return l.Sync()
	}
	if left := n.retirement.NumLogs() - n.retiredLogs; left == 0 {
		err, n.retirement = n.retirement.Finish(), nil
	} else {
		for range 1 + left/2 {
			err = errors.Join(err, n.retirement.SyncLog(n.retiredLogs, sync))
			n.retiredLogs++
		}
	}
	if err != nil {
		n.w.fail("broker %d: retire the journal: %v", n.id, err)
	}
}

// replayJournal replays the journal that the last process left, as a broker does at startup.
func (n *node) replayJournal() {
	pending, err := journal.Read(n.disk, logDir)
	if pending != nil && err == nil {
		if len(pending.Corruptions) > 0 {
			n.w.fail("broker %d: %v", n.id, pending.Corruptions[0])
		}
		if err = pending.Replay(nil); err == nil {
			err = pending.Remove()
		}
		n.w.journalReplays++
	}
	if err != nil {
		n.w.fail("broker %d: replay the journal: %v", n.id, err)
	}
	n.openJournal()
}
