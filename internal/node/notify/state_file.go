package notify

import (
	"bytes"
	"context"
	"path/filepath"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	fileName = "findings.json"
	// storeTimeout is how long a message waits for the state to reach the disk. The message may be
	// about that disk's failure.
	storeTimeout = time.Second
	storeRetry   = 5 * time.Second
)

// stateFile stores the alert state in the data directory.
type stateFile struct {
	fs       vfs.FS
	path     string
	failures *taskhealth.Tracker
	wake     chan struct{}

	mu     sync.Mutex
	wanted []byte
	tried  chan struct{} // closed after the next write attempt; nil unless run is running
}

func newStateFile(fs vfs.FS, dir string, failures *taskhealth.Tracker) *stateFile {
	return &stateFile{fs: fs, path: filepath.Join(dir, fileName), failures: failures, wake: make(chan struct{}, 1)}
}

func (f *stateFile) load(use func([]byte) error) error {
	content, found, err := vfs.ReadFile(f.fs, f.path)
	if err != nil || !found {
		return err
	}
	return use(content)
}

// store schedules a write. The returned channel is closed when there is nothing more to wait for.
func (f *stateFile) store(content []byte) <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wanted = content
	timeutil.Wake(f.wake)
	if f.tried != nil {
		return f.tried
	}
	closed := make(chan struct{})
	close(closed)
	return closed
}

func (f *stateFile) run(ctx context.Context) error {
	work := taskhealth.Task{Kind: taskhealth.KindEventHistory, Name: fileName, Grace: taskhealth.FailoverGrace}
	var written []byte
	for {
		isLast := ctx.Err() != nil
		f.mu.Lock()
		content, tried := f.wanted, f.tried
		f.tried = make(chan struct{})
		f.mu.Unlock()
		var retry <-chan time.Time
		if !bytes.Equal(content, written) {
			err := vfs.WriteAtomic(f.fs, f.path, content)
			f.failures.Report(work, err)
			written = content
			if err != nil {
				written, retry = nil, time.After(storeRetry)
			}
		}
		if tried != nil {
			close(tried)
		}
		if isLast {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-f.wake:
		case <-retry:
		}
	}
}
