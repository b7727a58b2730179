package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"github.com/karstlog/karst/storage/files"
)

// Err returns the error with which a failed or closed log rejects every call, or nil.
func (l *Log) Err() error { return l.health.check() }

// health holds the error after which a log rejects all calls, and decides which I/O errors are that
// serious.
type health struct {
	failed atomic.Pointer[failure]
	state  *state
}

func (h *health) dir() *partitionDir { return h.state.dir() }

// failure is the reason why a log rejects all calls: corruption, a failed sync, or Close.
type failure struct {
	err          error
	offline      bool        // the log directory has failed: call Options.OnOffline
	filesMissing bool        // files have disappeared: call Options.OnCorruption
	reported     atomic.Bool // the callback was called
}

// check returns an error if the log has failed or is closed.
func (h *health) check() error {
	if f := h.failed.Load(); f != nil {
		return f.err
	}
	return nil
}

// rejectAllCalls makes all later calls on the log fail with err. The log directory stays online.
func (h *health) rejectAllCalls(err error) { h.failed.CompareAndSwap(nil, &failure{err: err}) }

// fail takes the log offline after an I/O error that leaves the state of the disk unknown. The
// caller must call reportOffline as soon as it holds no lock.
func (h *health) fail(err error) error {
	already, ok := errors.AsType[*files.OfflineError](err) // the log directory may be offline already
	if !ok {
		if errors.Is(err, fs.ErrNotExist) { // not a disk failure, so the disk's other logs stay online
			h.failFilesMissing(errFilesMissing(h.dir().path, "completely or partly removed"))
		}
		already = &files.OfflineError{Dir: h.dir().path, Err: err}
	}
	h.failed.CompareAndSwap(nil, &failure{err: already, offline: true})
	return h.check()
}

// failFilesMissing makes all later calls on the log fail with a corruption error. The caller must
// also call reportOffline.
func (h *health) failFilesMissing(bad *files.CorruptError) {
	h.failed.CompareAndSwap(nil, &failure{err: bad, filesMissing: true})
}

// reportOffline calls Options.OnOffline if fail has recorded an I/O error, or Options.OnCorruption
// if files have disappeared. It does so at most once.
func (h *health) reportOffline() {
	f := h.failed.Load()
	if f == nil || !f.offline && !f.filesMissing || f.reported.Swap(true) {
		return
	}
	switch d := h.dir(); {
	case f.offline && d.offline != nil:
		d.offline(f.err)
	case f.filesMissing && h.state.o.OnCorruption != nil:
		h.state.o.OnCorruption(d.log, Corruption{From: d.log.Start(), To: d.log.End(), Err: f.err})
	}
}

// writeFailed wraps the error of a write. A full disk becomes a *files.FullError.
func (h *health) writeFailed(err error) error {
	if err == nil || errors.Is(err, errRetired) {
		return h.check()
	}
	if files.IsDiskFull(err) {
		return &files.FullError{Dir: h.dir().path, Err: err}
	}
	return fmt.Errorf("append to %s: %w", h.dir().path, err)
}

// syncDirFailed handles the result of a sync. An error takes the log offline, unless the process
// has run out of file descriptors.
func (h *health) syncDirFailed(err error) error {
	if err == nil || files.IsOutOfDescriptors(err) {
		return err
	}
	return h.fail(err)
}
