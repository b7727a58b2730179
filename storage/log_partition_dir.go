package storage

import (
	"errors"
	"os"
	"path/filepath"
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

func (l *Log) names() ([]string, error) {
	entries, err := l.fs().ReadDir(l.dir())
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}

// syncDir makes the names in the log's directory durable. When there is no descriptor for it, files that are idle are
// closed: a sync of the directory that did not happen would leave a rename undone.
func (l *Log) syncDir() error {
	err := l.fs().SyncDir(l.dir())
	for range 16 {
		if err == nil || !noDescriptor(err) || !l.o.Cache.shed() {
			break
		}
		err = l.fs().SyncDir(l.dir())
	}
	return err
}

// removeFiles removes all files of the segment at base but its snapshot. The indexes go first: one without its log
// file is a sign of damage.
func removeFiles(fsys vfs.FS, dir string, base int64) error {
	for _, suffix := range []string{suffixIndex, suffixTime, suffixLog, suffixTxn} {
		if rerr := fsys.Remove(filepath.Join(dir, segmentName(base)+suffix)); rerr != nil && !errors.Is(rerr, os.ErrNotExist) {
			return rerr
		}
	}
	return nil
}
