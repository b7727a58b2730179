package storage

import (
	"cmp"
	"sync/atomic"

	"github.com/karstlog/karst/internal/vfs"
)

// home is where a log lives: it may move to another directory, and then the whole of it is replaced.
type home struct {
	env       *segmentEnv
	full      *atomic.Bool
	stalled   *atomic.Pointer[StallError]
	beforeCut func(l *Log, to int64) error
	trimmed   func(*Log)
	offline   func(error)
}

func (l *Log) newHome(o *Options) *home {
	h := &home{full: o.Full, stalled: o.Stalled, beforeCut: o.BeforeCut, offline: o.Offline, trimmed: o.OnTrimmed}
	h.env = &segmentEnv{fs: o.FS, dir: o.Dir, cache: l.o.Cache, config: &l.config, fail: func(err error) {
		if l.home.Load() == h { // a log that has moved does not care
			_ = l.fail(err)
		}
	}}
	return h
}

func (l *Log) env() *segmentEnv { return l.home.Load().env }
func (l *Log) fs() vfs.FS       { return l.home.Load().env.fs }
func (l *Log) dir() string      { return l.home.Load().env.dir }

func (h *home) stallError() error {
	if h.stalled != nil {
		if err := h.stalled.Load(); err != nil {
			return err
		}
	}
	return nil
}

func (h *home) fullError() error {
	if h.full != nil && h.full.Load() {
		return &FullError{Dir: h.env.dir}
	}
	return nil
}

// Unwritable returns a *StallError or a *FullError while the log's directory refuses appends. It takes no lock, and the
// condition clears without an append.
func (l *Log) Unwritable() error {
	h := l.home.Load()
	return cmp.Or(h.stallError(), h.fullError())
}

// readyToWrite is ready for writers. It refuses during a stall, before they wait for a lock that a hung write holds.
func (l *Log) readyToWrite() error {
	if err := l.home.Load().stallError(); err != nil {
		return cmp.Or(l.check(), err)
	}
	return l.ready()
}
