package commitlog

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
)

// gapMarks say where a log lacks offsets on purpose. A gap that no mark explains is damage.
type gapMarks struct {
	deleted   gapMark // the first segment may begin here or below: retention
	archived  gapMark // it may also begin here or below, above the log's start; 0: never tiered
	lost      gapMark // a repair has given up the segments before one that begins exactly here
	compacted gapMark // segments that begin here or below need not touch the previous one
	skipped   gapMark // batches that begin here or below need not: they were copied from a compacted leader
	// rewound is no offset but the leader epoch of the last Log.Rewind. It is stored and moved alike.
	rewound gapMark

	tracked atomic.Bool // the marks explain every gap
}

// gapMark is an offset that is stored as the name of a file in the partition's directory, so that it changes
// atomically and needs no space on a full disk. No file means 0. A mark is raised before its gap is made.
type gapMark struct {
	kind    gapKind
	offset  atomic.Int64
	raising sync.Mutex
}

// gapKind tells the marks apart, in less space than their names would take.
type gapKind uint8

func (k gapKind) prefix() string {
	return [...]string{
		"karst.deleted-below-", "karst.archived-below-", "karst.lost-below-", "karst.compacted-below-",
		"karst.skipped-below-", "karst.rewound-in-epoch-",
	}[k]
}

func newGapMarks() *gapMarks {
	g := &gapMarks{}
	for i, m := range g.all() {
		m.kind = gapKind(i)
	}
	return g
}

// all lists the marks in the order of their prefixes.
func (g *gapMarks) all() []*gapMark {
	return []*gapMark{&g.deleted, &g.archived, &g.lost, &g.compacted, &g.skipped, &g.rewound}
}

// read takes the marks from the listing of a partition's directory.
func (g *gapMarks) read(entries []fs.DirEntry) {
	for _, m := range g.all() {
		for _, e := range entries {
			if digits, ok := strings.CutPrefix(e.Name(), m.kind.prefix()); ok {
				if offset, err := files.ParseNumber(digits, 64); err == nil && offset > m.get() {
					m.offset.Store(offset)
				}
			}
		}
	}
}

// allowsJump reports whether a batch that begins at base may leave a gap before it.
func (g *gapMarks) allowsJump(base int64) bool {
	return base <= max(g.compacted.get(), g.skipped.get())
}

// copyTo writes the marks into a directory that has none.
func (g *gapMarks) copyTo(fsys vfs.FS, dir string) error {
	var err error
	for _, m := range g.all() {
		err = errors.Join(err, (&gapMark{kind: m.kind}).set(fsys, dir, m.get()))
	}
	return err
}

// lowerTo makes the marks of a truncated log fit its first and last segment.
func (g *gapMarks) lowerTo(fsys vfs.FS, dir string, first, last int64) error {
	var err error
	if old := g.compacted.get(); old > last {
		if err = g.skipped.raise(fsys, dir, old); err == nil { // the last segment keeps the gaps inside it
			err = g.compacted.set(fsys, dir, last)
		}
	}
	err = errors.Join(err, g.archived.set(fsys, dir, min(g.archived.get(), max(1, first))))
	return files.IgnoreDiskFull(errors.Join(err, g.deleted.set(fsys, dir, min(g.deleted.get(), first))))
}

func (m *gapMark) get() int64 { return m.offset.Load() }

func (m *gapMark) raise(fsys vfs.FS, dir string, offset int64) error {
	m.raising.Lock()
	defer m.raising.Unlock()
	return m.set(fsys, dir, max(offset, m.get()))
}

// set changes the mark durably. The caller excludes other changes.
func (m *gapMark) set(fsys vfs.FS, dir string, offset int64) error {
	if offset == m.get() {
		return nil
	}
	err := fsys.Rename(m.path(dir, m.get()), m.path(dir, offset))
	if errors.Is(err, fs.ErrNotExist) {
		err = files.WriteUnsynced(fsys, m.path(dir, offset), nil)
	}
	if err != nil {
		return err
	}
	return m.commit(fsys, dir, offset)
}

// raiseByRenaming is raise for a disk that is too full to create a file: it renames a spare one. The caller excludes other changes.
func (m *gapMark) raiseByRenaming(fsys vfs.FS, spare string, offset int64) error {
	if offset <= m.get() {
		return nil
	}
	dir := filepath.Dir(spare)
	if err := fsys.Rename(spare, m.path(dir, offset)); err != nil {
		return err
	}
	return m.commit(fsys, dir, offset)
}

func (m *gapMark) commit(fsys vfs.FS, dir string, offset int64) error {
	err := fsys.SyncDir(dir)
	if err == nil {
		m.offset.Store(offset)
	}
	return err
}

func (m *gapMark) path(dir string, offset int64) string {
	return filepath.Join(dir, m.kind.prefix()+strconv.FormatInt(offset, 10))
}
