package sim

import (
	"math"
	"path"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/journal"
)

// openJournal gives a starting broker its journal. Without Options.Journal it takes no log.
func (n *node) openJournal() {
	o := journal.Options{FS: n.disk, Dir: logDir, Run: n.incarnation, MaxAppend: 1024, MaxBytes: 1 << 30}
	if n.w.o.Journal {
		o.MaxLogs = math.MaxInt
	}
	n.journal, n.retirement = journal.New(o), nil
}

// syncByJournal reports whether the journal has made a log durable.
func (r *replica) syncByJournal() bool {
	if !r.n.w.o.Journal {
		return false
	}
	requests := []journal.Request{{Log: r.log, Name: path.Base(r.log.Dir())}}
	if err := r.n.journal.Sync(requests); err != nil {
		r.n.w.fail("%s: journal: %v", r, err)
	}
	return requests[0].Stored
}

func (n *node) leaveJournal(p part) error { return n.journal.Release(path.Base(n.dirOf(p))) }

// retireJournal now and then begins to retire a file, and syncs some more of its logs.
func (n *node) retireJournal() {
	if n.retirement == nil && n.journal.Files() > 0 && n.w.chance(0.2) {
		n.retirement = n.journal.Retire()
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
	if n.retirement.Left() == 0 {
		err, n.retirement = n.retirement.Finish(sync), nil
	} else {
		for i := 1 + n.retirement.Left()/2; i > 0 && err == nil; i-- {
			err = n.retirement.Step(sync)
		}
	}
	if err != nil {
		n.w.fail("broker %d: retire the journal: %v", n.id, err)
	}
}

// replayJournal replays what the end of the process has left, as a start does.
func (n *node) replayJournal() {
	pending, err := journal.Read(n.disk, logDir)
	if pending != nil && err == nil {
		if len(pending.Damage) > 0 {
			n.w.fail("broker %d: %v", n.id, pending.Damage[0])
		}
		if err = pending.Replay(nil); err == nil {
			err = pending.Remove()
		}
		n.w.replays++
	}
	if err != nil {
		n.w.fail("broker %d: replay the journal: %v", n.id, err)
	}
	n.openJournal()
}
