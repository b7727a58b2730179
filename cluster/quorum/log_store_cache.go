package quorum

import (
	"sync"

	"github.com/hashicorp/raft"
)

// tailBytes bounds the memory for the last entries, except for a single one that is larger.
const tailBytes = 2 << 20

// entryCache keeps the newest log entries in memory. A leader reads the last entry whenever it
// sends its commit index to a follower, and reads each new entry once for each follower.
type entryCache struct {
	mu struct {
		sync.Mutex
		logs  []*raft.Log // entries with consecutive indexes
		bytes int
	}
}

// add caches written entries, which must not change afterwards.
func (t *entryCache) add(logs []*raft.Log) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range logs {
		if n := len(t.mu.logs); n > 0 && t.mu.logs[n-1].Index+1 != l.Index {
			t.clearLocked()
		}
		t.mu.logs = append(t.mu.logs, l)
		t.mu.bytes += len(l.Data)
	}
	for len(t.mu.logs) > 1 && t.overfullLocked() {
		t.mu.bytes -= len(t.mu.logs[0].Data)
		t.mu.logs[0] = nil
		t.mu.logs = t.mu.logs[1:]
	}
}

// overfullLocked reports whether the cache must drop its oldest entry. The size of that entry is
// not counted if it alone exceeds tailBytes. Such an entry comes from a failover, and Raft reads it
// for each attempt to reach the dead broker.
func (t *entryCache) overfullLocked() bool {
	bytes := t.mu.bytes
	if oldest := len(t.mu.logs[0].Data); oldest > tailBytes {
		bytes -= oldest
	}
	return bytes > tailBytes || len(t.mu.logs) > maxTail
}

// maxTail bounds the number of cached entries.
const maxTail = 1024

func (t *entryCache) get(index uint64, l *raft.Log) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.mu.logs) == 0 || index < t.mu.logs[0].Index || index-t.mu.logs[0].Index >= uint64(len(t.mu.logs)) {
		return false
	}
	*l = *t.mu.logs[index-t.mu.logs[0].Index]
	return true
}

// last is the index of the last entry, 0 for none.
func (t *entryCache) last() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.mu.logs); n > 0 {
		return t.mu.logs[n-1].Index
	}
	return 0
}

// remove is called after the entries up to the index last were deleted from the log. It empties the
// cache, unless all cached entries are newer, as they are after most snapshots.
func (t *entryCache) remove(last uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.mu.logs) > 0 && last >= t.mu.logs[0].Index {
		t.clearLocked()
	}
}

func (t *entryCache) clearLocked() { t.mu.logs, t.mu.bytes = nil, 0 }
