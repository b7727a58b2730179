package storage

import (
	"errors"
	"fmt"
	"sync/atomic"
)

// failure is why a log refuses everything: damage, a failed sync, or that it was given up.
type failure struct {
	err      error
	offline  bool        // the directory is not trusted: Options.Offline is told
	reported atomic.Bool // it was
}

// check refuses when the log failed or was closed.
func (l *Log) check() error {
	if f := l.failed.Load(); f != nil {
		return f.err
	}
	return nil
}

// refuse makes err the answer to everything from here on, without blame for the directory.
func (l *Log) refuse(err error) { l.failed.CompareAndSwap(nil, &failure{err: err}) }

// fail takes the log offline after an I/O error that makes the directory untrusted. The caller calls report as soon as
// it holds no lock.
func (l *Log) fail(err error) error {
	var already *OfflineError // of the whole directory
	if !errors.As(err, &already) {
		already = &OfflineError{Dir: l.dir(), Err: err}
	}
	l.failed.CompareAndSwap(nil, &failure{err: already, offline: true})
	return l.check()
}

// report tells the owner of the directory, once, that it is untrusted.
func (l *Log) report() {
	f := l.failed.Load()
	if f == nil || !f.offline || f.reported.Swap(true) {
		return
	}
	if offline := l.home.Load().offline; offline != nil {
		offline(f.err)
	}
}

// writeFailed makes a full disk a refusal; other errors stay what they are.
func (l *Log) writeFailed(err error) error {
	if err == nil || errors.Is(err, errRetired) {
		return l.check()
	}
	if diskFull(err) {
		return &FullError{Dir: l.dir(), Err: err}
	}
	return fmt.Errorf("append to %s: %w", l.dir(), err)
}

// syncDirFailed takes the log offline, unless the disk was not even asked.
func (l *Log) syncDirFailed(err error) error {
	if err == nil || noDescriptor(err) {
		return err
	}
	return l.fail(err)
}
