package commitlog

import (
	"github.com/karstlog/karst/internal/vfs"
)

// maxSyncSteps bounds the flushes that one sync of a file adds. The steps therefore grow when the disk falls behind.
const maxSyncSteps = 16

// SyncSteps splits the large syncs of one disk into steps that take turns. A disk may serve nothing else while it
// flushes its cache, so a read or another log's sync waits for one step instead of the whole backlog.
type SyncSteps struct {
	bytes     int64
	semaphore chan struct{}
}

// NewSyncSteps returns steps of that many bytes, of which atOnce may run at a time.
func NewSyncSteps(bytes int64, atOnce int) *SyncSteps {
	return &SyncSteps{bytes: bytes, semaphore: make(chan struct{}, atOnce)}
}

// sync makes all earlier writes to f durable. Each step covers a prefix of the file, and the last one all of it, so the
// estimate [from, to) of the unsynced bytes only places the steps. A nil SyncSteps syncs at one go.
func (st *SyncSteps) sync(f vfs.File, from, to int64) error {
	if st == nil || to-from <= st.bytes/4 { // small syncs run side by side and share flushes
		return f.Sync()
	}
	size, err := f.Size() // a final Sync would include all that is appended during the steps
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
