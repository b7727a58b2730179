package commitlog

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/karstlog/karst/storage/files"
)

// Err returns the error with which a failed or closed log refuses every call, or nil.
func (l *Log) Err() error { return l.health.check() }

// health holds the error that ended a log's service, and decides which I/O errors do so.
type health struct {
	failed atomic.Pointer[failure]
	dir    func() *partitionDir
}

// failure is why a log refuses everything: damage, a failed sync, or that it was given up.
type failure struct {
	err      error
	offline  bool        // the directory is not trusted: Options.Offline is told
	reported atomic.Bool // it was
}

// check refuses when the log failed or was closed.
func (h *health) check() error {
	if f := h.failed.Load(); f != nil {
		return f.err
	}
	return nil
}

// refuse makes err the answer to everything from here on, without blame for the directory.
func (h *health) refuse(err error) { h.failed.CompareAndSwap(nil, &failure{err: err}) }

// fail takes the log offline after an I/O error that makes the directory untrusted. The caller calls report as soon as
// it holds no lock.
func (h *health) fail(err error) error {
	var already *files.OfflineError // of the whole directory
	if !errors.As(err, &already) {
		already = &files.OfflineError{Dir: h.dir().path, Err: err}
	}
	h.failed.CompareAndSwap(nil, &failure{err: already, offline: true})
	return h.check()
}

// report tells the owner of the directory, once, that it is untrusted.
func (h *health) report() {
	f := h.failed.Load()
	if f == nil || !f.offline || f.reported.Swap(true) {
		return
	}
	if offline := h.dir().offline; offline != nil {
		offline(f.err)
	}
}

// writeFailed makes a full disk a refusal; other errors stay what they are.
func (h *health) writeFailed(err error) error {
	if err == nil || errors.Is(err, errRetired) {
		return h.check()
	}
	if files.IsDiskFull(err) {
		return &files.FullError{Dir: h.dir().path, Err: err}
	}
	return fmt.Errorf("append to %s: %w", h.dir().path, err)
}

// syncDirFailed takes the log offline, unless the disk was not even asked.
func (h *health) syncDirFailed(err error) error {
	if err == nil || files.IsOutOfDescriptors(err) {
		return err
	}
	return h.fail(err)
}
