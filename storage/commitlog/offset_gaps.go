package commitlog

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// gapMarks record where offsets are intentionally missing from a log. Retention, compaction and
// replication from a compacted leader all leave gaps, and judging from its files alone such a log
// looks like one that has lost a segment. Accepting every gap would hide those losses.
//
// So each kind of gap has a mark: an offset that is made durable before the gap is. A gap that no
// mark explains is corruption. Kafka and earlier versions write no marks, so the first recovery of
// their logs accepts the gaps that it finds and marks them (Options.GapsTracked).
type gapMarks struct {
	deleted   gapMark // retention has deleted segments: the first segment may begin at this offset or below
	archived  gapMark // like deleted, for segments that only the archive has; 0 if the log was never tiered
	lost      gapMark // a repair has accepted the loss of the segments before the one at exactly this offset
	compacted gapMark // a segment that begins at this offset or below may have a gap before it
	// A batch that begins at this offset or below may have a gap before it, replicated from a
	// compacted leader.
	skipped gapMark
	// rewound is not an offset but the leader epoch of the last Log.RewindIngest. It is kept here
	// because it is stored in the same way as the marks.
	rewound       gapMark
	holesRepaired gapMark // also a leader epoch: that of an incomplete.LossPoint; see RepairHoleRange
	agreed        gapMark // not a gap either; see LogStartState.AgreedStart
	// Compaction may have dropped a record because any later record below this offset superseded
	// it. The offset can lie far beyond the segments that an interrupted pass has replaced, so it
	// does not explain any gap.
	compactionReach gapMark

	tracked atomic.Bool // each intentional offset gap has a mark, so any other gap is corruption
}

// gapMark is an offset that is stored as the name of a file in the partition's directory, so that it changes
// atomically and needs no space on a full disk. No file means 0. A mark is raised before its gap is made.
type gapMark struct {
	kind    gapKind
	offset  atomic.Int64
	raising sync.Mutex
}

// gapKind selects the prefix of a mark's file name. It takes less memory than the string would.
type gapKind uint8

func (k gapKind) prefix() string {
	return [...]string{
		"karst.deleted-below-", "karst.archived-below-", "karst.lost-below-", "karst.compacted-below-",
		"karst.skipped-below-", "karst.rewound-in-epoch-", "karst.mended-in-epoch-", "karst.agreed-below-",
		"karst.compaction-reach-",
	}[k]
}

func newGapMarks() *gapMarks {
	g := &gapMarks{}
	for i, m := range g.all() {
		m.kind = gapKind(i)
	}
	return g
}

// all lists the log's gap marks, in the order of their file name prefixes.
func (g *gapMarks) all() []*gapMark {
	return []*gapMark{
		&g.deleted, &g.archived, &g.lost, &g.compacted, &g.skipped, &g.rewound, &g.holesRepaired, &g.agreed, &g.compactionReach,
	}
}

// read loads the offsets of the gap marks from the file names in the listing of a partition's
// directory.
func (g *gapMarks) read(entries []fs.DirEntry) {
	for _, m := range g.all() {
		m.read(entries)
	}
}

func (m *gapMark) read(entries []fs.DirEntry) {
	for _, e := range entries {
		if digits, ok := strings.CutPrefix(e.Name(), m.kind.prefix()); ok {
			if offset, err := files.ParseNumber(digits, 64); err == nil && offset > m.get() {
				m.offset.Store(offset)
			}
		}
	}
}

// allowsGapBefore reports whether a batch that begins at offset base may have a gap in the offsets
// before it.
func (g *gapMarks) allowsGapBefore(base int64) bool {
	return base <= max(g.compacted.get(), g.skipped.get())
}

// copyTo creates the files that record the log's intended offset gaps in another directory, which
// has no such files yet.
func (g *gapMarks) copyTo(fsys vfs.FS, dir string) error {
	var err error
	for _, m := range g.all() {
		err = errors.Join(err, (&gapMark{kind: m.kind}).set(fsys, dir, m.get()))
	}
	return err
}

// lowerTo lowers the recorded offsets of the log's intended gaps after a truncation. first and last
// are the base offsets of the log's first and last segment, and end is its end offset.
func (g *gapMarks) lowerTo(fsys vfs.FS, dir string, first, last, end int64) error {
	var err error
	if old := g.compacted.get(); old > last {
		// The last segment may still have gaps between its batches.
		if err = g.skipped.raise(fsys, dir, old); err == nil {
			err = g.compacted.set(fsys, dir, last)
		}
	}
	err = errors.Join(err, g.compactionReach.set(fsys, dir, min(g.compactionReach.get(), end)))
	err = errors.Join(err, g.archived.set(fsys, dir, min(g.archived.get(), max(1, first))))
	return files.IgnoreDiskFull(errors.Join(err, g.deleted.set(fsys, dir, min(g.deleted.get(), first))))
}

func (m *gapMark) get() int64 { return m.offset.Load() }

func (m *gapMark) raise(fsys vfs.FS, dir string, offset int64) error {
	m.raising.Lock()
	defer m.raising.Unlock()
	return m.set(fsys, dir, max(offset, m.get()))
}

// set changes the mark's offset durably. The caller ensures that no other goroutine changes the
// mark meanwhile.
func (m *gapMark) set(fsys vfs.FS, dir string, offset int64) error {
	if offset == m.get() {
		return nil
	}
	if err := m.rename(fsys, dir, offset); err != nil {
		return err
	}
	return m.commit(fsys, dir, offset)
}

// rename gives the mark's file the name for offset, without a sync.
func (m *gapMark) rename(fsys vfs.FS, dir string, offset int64) error {
	err := fsys.Rename(m.path(dir, m.get()), m.path(dir, offset))
	if errors.Is(err, fs.ErrNotExist) {
		err = files.WriteUnsynced(fsys, m.path(dir, offset), nil)
	}
	return err
}

// raiseByRenaming raises the mark on a disk that is too full to create a file: it renames spare, a
// file that is no longer needed. The caller ensures that nobody else changes the mark meanwhile.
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

// A replicated or ingested batch that lies far above the log end gets a segment of its own; see
// rollLocked. If a crash or a truncation removes the batch, that segment must be removed too.
// Otherwise the log would end at the segment's base offset, after a gap. A follower crosses a gap
// only by receiving a batch after it, so no follower could catch up with such a leader, and the
// partition would have too few in-sync replicas to accept writes.
//
// A log that Kafka has compacted can legitimately end in a gap, and its end offset must not
// decrease. So an empty segment is removed only if it lies above the offsets that the log is known
// to have reached.

// endsInGap reports whether segment i, which has just been recovered, is an empty last segment
// after a gap that must be removed. r.tail is the end of the previous segment.
func (r *recovery) endsInGap(i int) bool {
	s := r.segs[i]
	reached, _ := r.recordedEnd()
	return r.o.GapsTracked && i == len(r.segs)-1 && s.size.Load() == 0 && s.base > max(r.tail.next, reached)
}

// dropEmptySegment removes the last segment. It removes the segment's producer snapshot first,
// because a snapshot without its segment would suggest data loss.
func (r *recovery) dropEmptySegment(i int) (err error) {
	if r.snapshots, err = r.dir.dropSnapshots(r.snapshots, r.tail.next); err != nil {
		return err
	}
	return r.dropSegments(i)
}

// beforeGap adjusts a truncation that would leave an empty segment after a gap, so that the log
// ends with the previous segment.
func (t *truncator) beforeGap(c truncationPoint) (truncationPoint, error) {
	if c.size > 0 || c.index == 0 || c.to == c.end || c.end <= t.hw.Load() {
		return c, nil
	}
	s := t.segments.all()[c.index-1]
	before := truncationPoint{to: c.to, index: c.index - 1, size: s.size.Load()}
	var err error
	if before.end, err = s.endBefore(before.size, c.end); err != nil || before.end == c.end {
		return c, err
	}
	return t.beforeGap(before)
}
