package quorum

import (
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// spanBytes is how many bytes of entries are written between two snapshots that the trimmer takes.
const spanBytes = 16 << 20

// minCommandBytes is the minimum size that a command counts as. A restart after a crash replays up
// to one span, and the replay time depends on the number of commands.
const minCommandBytes = 256

func commandsIn(l *raft.Log) (n int) {
	if l.Type != raft.LogCommand {
		return 0
	}
	headers, _, _ := decodeProposalHeaders(l.Data) // an entry without headers counts by its bytes
	for _, r := range headers {
		n += r.commands
	}
	return n
}

// trimmer bounds the log by bytes. Raft counts only entries, so large ones would let the file grow
// to gigabytes, and it is mapped into memory. After each span of bytes the trimmer takes a snapshot
// and keeps only that span, so the log holds two spans at most.
//
// A span is at least as large as the last snapshot. Snapshots then cost no more than the log itself,
// and a follower can install one before the entries behind it are gone.
type trimmer struct {
	minSpan        int64        // the minimum span; spanBytes except in tests
	span           atomic.Int64 // bytes after which the next snapshot is due
	bytes, entries atomic.Int64 // written since the trimmer's last snapshot
	due            chan struct{}
}

// add counts written entries, and triggers a snapshot once they fill a span. If a single large
// entry fills it, as in a failover, the snapshot waits for the next entry.
func (t *trimmer) add(logs []*raft.Log) {
	t.entries.Add(int64(len(logs)))
	waits := false
	for _, l := range logs {
		waits = len(l.Data) > tailBytes && !t.snapshotDue()
		t.bytes.Add(int64(max(len(l.Data), minCommandBytes*commandsIn(l))))
	}
	if t.snapshotDue() && !waits {
		timeutil.Wake(t.due)
	}
}

func (t *trimmer) snapshotDue() bool { return t.bytes.Load() >= max(t.minSpan, t.span.Load()) }

// run trims the log until stop is closed.
func (t *trimmer) run(q *Quorum, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-t.due:
		}
		if list, err := q.snaps.List(); err == nil && len(list) > 0 {
			t.span.Store(list[0].Size)
		}
		if node := q.node.Load(); node != nil && t.snapshotDue() {
			t.bytes.Store(0)
			if err := snapshotAndTrim(node, uint64(t.entries.Swap(0)), stop); err != nil {
				q.o.Logger.Debug("the metadata log is not trimmed", "err", err) // Raft logs a failed write itself
			}
		}
	}
}

// snapshotAndTrim takes a snapshot after which at most the given number of entries stay in the log.
func snapshotAndTrim(node *raft.Raft, entries uint64, stop <-chan struct{}) error {
	usual := node.ReloadableConfig()
	short := usual
	short.TrailingLogs = min(entries, usual.TrailingLogs)
	if err := node.ReloadConfig(short); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- node.Snapshot().Error() }() // ends with Raft, unless the disk hangs
	select {
	case err := <-done:
		return errors.Join(err, node.ReloadConfig(usual))
	case <-stop:
		return nil
	}
}
