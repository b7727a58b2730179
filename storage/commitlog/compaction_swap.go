package commitlog

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// The swap puts compaction's output in place of the segments that it was made from. One rename
// cannot replace several files, so the swap has four steps, and a crash at any moment leaves either
// the old segments or the output (Kafka: UnifiedLog.replaceSegments, KAFKA-6264, KAFKA-12520). The
// directory is synced after each step.
//
//   - Step 1: the output is written to files that end in .cleaned, and they are synced.
//   - Step 2: they are renamed to .swap. The very last rename is that of the .log file with the
//     lowest base offset, and it commits the swap.
//   - Step 3: the old segments' files are renamed to .deleted.
//   - Step 4: the .swap files get their final names.
//
// If recovery finds a .log.cleaned file, the swap was not committed, and it removes all output. If
// it finds only .log.swap files, it completes the swap, and removes every segment that begins
// inside their range of offsets. The output always reaches into the last old segment, so that this
// range covers them all.

// swapIn replaces the old segments of a group by w's output.
func (cp *Compactor) swapIn(w *outputWriter, now time.Time) error {
	cp.syncing.Lock()
	defer cp.syncing.Unlock()
	if err := cp.health.check(); err != nil {
		return err
	}
	segs := cp.segments.all()
	at := indexOfRun(segs, w.group)
	// A truncation may have left this group intact, but removed the later records that supersede
	// the group's records.
	newestKeys := w.p.c.segs[segmentOf(w.p.c.segs, w.p.upper-1)]
	if at < 0 || !slices.Contains(segs, newestKeys) {
		return ErrSegmentReplaced
	}
	if err := cp.finishRolls(segs); err != nil {
		return err
	}
	cp.journaling.Lock()
	err := cp.leaveJournal()
	cp.journaling.Unlock() // later journal entries lie above the group, which is durable
	if err != nil {
		return err
	}
	if err := cp.gaps.compactionReach.raise(cp.fs(), cp.path(), w.p.upper); err != nil {
		return err
	}
	if err := cp.gaps.compacted.raise(cp.fs(), cp.path(), segs[at+len(w.group)].base); err != nil {
		return err
	}
	if err := cp.removals.raise(w.p.removedBelow); err != nil {
		return err
	}
	if err := cp.dir().sync(); err != nil {
		return cp.health.syncDirFailed(err)
	}
	if err := cp.renameToSwap(w.outs); err != nil {
		return err
	}
	w.done = true
	cp.publishOutput(w)
	if err := cp.finishReplace(w, now); err != nil { // disk and memory now differ
		return cp.health.fail(err)
	}
	return nil
}

// renameToSwap renames compaction's output from .cleaned to .swap, which commits the replacement of
// the old segments. If it fails, it removes all .swap files and the old segments stay.
func (cp *Compactor) renameToSwap(outs []*outputSegment) error {
	err := cp.dir().renameAll(outs, files.SuffixCleaned, files.SuffixSwap)
	if err == nil {
		err = cp.dir().sync()
	}
	if err == nil {
		return nil
	}
	var undo error
	for _, o := range outs { // lowest base first: without that file, recovery does not complete the swap
		for _, suffix := range []string{files.SuffixLog, files.SuffixIndex, files.SuffixTimeIndex, files.SuffixTxnIndex} {
			if rerr := cp.fs().Remove(o.segment.stem + suffix + files.SuffixSwap); rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
				undo = errors.Join(undo, rerr)
			}
		}
	}
	if undo != nil {
		return cp.health.fail(errors.Join(err, undo))
	}
	return cp.health.syncDirFailed(err)
}

// renameAll changes the suffix of all files of the given output segments.
func (d *partitionDir) renameAll(outs []*outputSegment, from, to string) error {
	for _, o := range slices.Backward(outs) {
		for _, suffix := range segmentSuffixes() {
			if suffix == files.SuffixTxnIndex && len(o.aborted) == 0 {
				continue
			}
			if err := d.fs.Rename(o.segment.stem+suffix+from, o.segment.stem+suffix+to); err != nil {
				return err
			}
		}
	}
	return nil
}

// publishOutput makes readers see the output. Its files do not have their final names yet, so the
// .log file is held open and the indexes stay in memory.
func (cp *Compactor) publishOutput(w *outputWriter) {
	after := int64(0)
	fresh := make([]*segment, len(w.outs))
	for i, o := range w.outs {
		s := o.segment
		s.mem.Store(o.x)
		s.swapAborted.Store(&o.aborted)
		s.file.adopt(o.file)
		_, _ = s.file.acquire() // keeps the file open until it has its final name; this cannot fail yet
		fresh[i], after = s, after+o.size
	}
	cp.writer.mu.Lock()
	segs := cp.segments.all()
	at := indexOfRun(segs, w.group) // the old segments are still listed, as the caller holds state.syncing
	list := slices.Concat(segs[:at], fresh, segs[at+len(w.group):])
	if w.p.removedBelow > 0 {
		cp.removals.publishNewVersion(func() { cp.segments.replace(list) })
	} else {
		cp.segments.replace(list)
	}
	cp.writer.mu.Unlock()
	for _, s := range w.group {
		after -= s.size.Load()
		s.retireFully()
	}
	cp.segments.bytes.Add(after)
	cp.reader.hints.reset()
}

// finishReplace renames the files of the replaced segments to .deleted, and gives compaction's
// .swap files their final names.
func (cp *Compactor) finishReplace(w *outputWriter, now time.Time) error {
	due := cp.wallClockAtLeast(now).Add(cp.config.Load().FileDeleteDelay)
	for i, s := range w.group {
		suffixes := segmentSuffixes()
		if i > 0 { // the first segment keeps its producer snapshot, because the output has the same base
			suffixes = append(suffixes, files.SuffixSnapshot)
		}
		for _, suffix := range suffixes {
			if err := cp.trash.put(s.stem+suffix, due); err != nil {
				return err
			}
		}
	}
	if err := cp.dir().sync(); err != nil {
		return err
	}
	if err := cp.dir().renameAll(w.outs, files.SuffixSwap, ""); err != nil {
		return err
	}
	for _, o := range w.outs {
		s := o.segment
		s.mu.Lock()
		s.useDiskIndexLocked(o.x)
		s.mu.Unlock()
		s.abortedVerified.Store(true)
		s.swapAborted.Store(nil)
		s.file.release()
	}
	return cp.dir().sync()
}

// finishSwap handles a crash during the replacement of segments by compaction's output. It
// completes the replacement if all output was renamed to .swap, and otherwise undoes it. It returns
// the directory's entries afterwards.
func (d *partitionDir) finishSwap(entries []fs.DirEntry) ([]fs.DirEntry, error) {
	swaps, undo := swapsIn(entries)
	if len(swaps) == 0 {
		return entries, nil
	}
	change := d.completeSwap
	if undo {
		change = d.undoSwap
	}
	if err := change(entries, swaps); err != nil {
		return nil, err
	}
	return d.fs.ReadDir(d.path)
}

// swapsIn lists the .swap files. undo is true if only part of the output was renamed to .swap.
func swapsIn(entries []fs.DirEntry) (swaps []string, undo bool) {
	whole := false
	for _, e := range entries {
		_, suffix, ok := files.ParseSegmentName(e.Name())
		switch {
		case !ok:
		case strings.HasSuffix(suffix, files.SuffixSwap):
			swaps = append(swaps, e.Name())
			whole = whole || suffix == files.SuffixLog+files.SuffixSwap
		case suffix == files.SuffixLog+files.SuffixCleaned:
			undo = true
		}
	}
	return swaps, undo || !whole
}

// undoSwap removes the .swap files, the .log.swap files first. It must run before any .cleaned file
// is removed: otherwise the rest could look like a committed swap after another crash.
func (d *partitionDir) undoSwap(_ []fs.DirEntry, swaps []string) error {
	slices.SortStableFunc(swaps, func(a, b string) int { return isLogSwap(b) - isLogSwap(a) })
	for _, name := range swaps {
		if err := d.fs.Remove(filepath.Join(d.path, name)); err != nil {
			return err
		}
	}
	return d.fs.SyncDir(d.path)
}

func isLogSwap(name string) int {
	if strings.HasSuffix(name, files.SuffixLog+files.SuffixSwap) {
		return 1
	}
	return 0
}

func (d *partitionDir) completeSwap(entries []fs.DirEntry, swaps []string) error {
	first, end := int64(-1), int64(0)
	bases := map[int64]bool{}
	for _, name := range swaps {
		base, _, _ := files.ParseSegmentName(name)
		if isLogSwap(name) == 0 {
			continue
		}
		e, err := endOfFile(d.fs, filepath.Join(d.path, name), base)
		if err != nil {
			return err
		}
		if first < 0 || base < first {
			first = base
		}
		end, bases[base] = max(end, e), true
	}
	if err := d.removeReplaced(entries, first, end); err != nil {
		return err
	}
	for _, name := range swaps {
		from := filepath.Join(d.path, name)
		base, _, _ := files.ParseSegmentName(name)
		var err error
		if bases[base] {
			err = d.fs.Rename(from, strings.TrimSuffix(from, files.SuffixSwap))
		} else { // an index whose .log file was renamed before the crash; it will be rebuilt
			err = d.fs.Remove(from)
		}
		if err != nil {
			return err
		}
	}
	return d.fs.SyncDir(d.path)
}

// removeReplaced removes the files of the segments that begin in [first, end) and are not
// compaction's output.
func (d *partitionDir) removeReplaced(entries []fs.DirEntry, first, end int64) error {
	for _, e := range entries {
		b, suffix, ok := files.ParseSegmentName(e.Name())
		if !ok || b < first || b >= end || !slices.Contains(segmentSuffixes(), suffix) {
			continue
		}
		if err := d.fs.Remove(filepath.Join(d.path, e.Name())); err != nil {
			return err
		}
	}
	return d.fs.SyncDir(d.path)
}

// endOfFile is the offset after the last batch of a segment's file.
func endOfFile(fsys vfs.FS, path string, base int64) (end int64, err error) {
	f, err := fsys.OpenFile(path, 0, 0)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return 0, err
	}
	sc := newScan(f, path, 0, size, base, recoverChunk)
	defer sc.close()
	sc.sparse = true
	for {
		h, err := sc.header()
		if err != nil {
			if sc.pos == size {
				err = nil
			}
			return max(sc.next, base+1), err
		}
		sc.skip(h)
	}
}
