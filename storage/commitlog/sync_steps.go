package commitlog

import (
	"github.com/karstlog/karst/internal/vfs"
)

// maxSyncSteps limits the number of steps in one sync of a file. The steps therefore get larger
// when the disk falls behind.
const maxSyncSteps = 16

// SyncSteps splits the large syncs of one disk into steps that take turns. A disk may serve nothing else while it
// flushes its cache, so a read or another log's sync waits for one step instead of the whole backlog.
type SyncSteps struct {
	bytes     int64
	semaphore chan struct{}
}

// NewSyncSteps returns a SyncSteps whose steps have the given size in bytes. At most atOnce steps
// run at a time.
func NewSyncSteps(bytes int64, atOnce int) *SyncSteps {
	return &SyncSteps{bytes: bytes, semaphore: make(chan struct{}, atOnce)}
}

// sync makes all earlier writes to f durable. Each step syncs a prefix of the file, and the last
// step all of it. So [from, to), an estimate of the unsynced bytes, only decides where the steps
// end. With a nil SyncSteps the file is synced in one call.
func (st *SyncSteps) sync(f vfs.File, from, to int64) error {
	// Small syncs need no steps: they run in parallel and share the disk's flushes.
	if st == nil || to-from <= st.bytes/4 {
		return f.Sync()
	}
	// The last step ends here, because a plain Sync would also wait for all that is appended
	// meanwhile.
	size, err := f.Size()
	if err != nil {
		return err
	}
	step := roundUp((to-from)/maxSyncSteps+1, st.bytes)
	for n := from + step; ; n += step {
		if n >= to {
			n = size
		}
		st.semaphore <- struct{}{}
		supported, err := f.SyncPrefix(n)
		<-st.semaphore
		switch {
		case err == nil && !supported:
			return f.Sync()
		case err != nil || n == size:
			return err
		}
	}
}
