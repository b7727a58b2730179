package journal

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// replayBufferBytes is how many bytes a replay collects before it writes. Each segment then gets
// its many small entries in one write.
const replayBufferBytes = 16 << 20

// Replay writes the journal's records to their positions in the segments, and syncs the segments.
// If disk is not nil, it uses a single sync of the file system. Replay can be repeated, also after
// a crash. It writes even the bytes that a segment appears to have, because the page cache may
// contain bytes that a failed sync has not written.
//
// If a segment is missing bytes that the journal does not have either, Replay raises the log's
// recovery point above them. Recovery then reports corruption instead of truncating an incomplete
// write.
//
// If the journal is corrupt, Replay salvages the intact commits. A lost commit may have contained a
// release entry, so Replay then writes only to a log's last segment, and never overwrites different
// bytes.
func (p *Unreplayed) Replay(disk vfs.Disk) error {
	r := replay{Unreplayed: p, segments: map[segmentID]*segmentReplay{}}
	if r.salvaging() && !p.hasList { // another program may have shut down cleanly since, and recorded the logs' ends
		if err := dirstate.RemoveShutdownMarkers(p.fs, p.dir); err != nil {
			return err
		}
	}
	_, err := p.eachEntry(func(n int64, e entry) error {
		if e.base == released || n < p.invalidBelow[e.log] || !p.partitions[e.log] {
			return nil
		}
		return r.add(e)
	})
	if err != nil {
		return err
	}
	if err := r.writeAll(); err != nil {
		return err
	}
	if err := r.sync(disk); err != nil {
		return syncError(err)
	}
	return r.recordLosses()
}

type replay struct {
	*Unreplayed
	segments map[segmentID]*segmentReplay
	order    []*segmentReplay
	buffered int
}

type segmentID struct {
	log  string
	base int64
}

// segmentReplay is the state of a replay for one segment.
type segmentReplay struct {
	segmentID
	path     string
	pos      int64 // the segment position of buffered
	buffered []byte
	size     int64 // position after the last entry
	end      int64 // offset after the last entry
	skipped  bool  // the segment is gone, or is no longer the one that the entries refer to
	lost     bool  // bytes below size are in neither the segment nor the journal
}

func (r *replay) salvaging() bool { return len(r.Corruptions) > 0 }

func (r *replay) add(e entry) (err error) {
	id := segmentID{e.log, e.base}
	s := r.segments[id]
	if s == nil {
		if s, err = r.begin(id); err != nil {
			return err
		}
		r.segments[id], r.order = s, append(r.order, s)
	}
	if e.pos != s.pos+int64(len(s.buffered)) {
		if err := r.write(s); err != nil {
			return err
		}
		s.pos = e.pos
	}
	s.buffered = append(s.buffered, e.bytes...)
	s.size, s.end = e.pos+int64(len(e.bytes)), e.end
	if r.buffered += len(e.bytes); r.buffered < replayBufferBytes {
		return nil
	}
	return r.writeAll()
}

// begin looks up a segment. Retention may have deleted it, but never deletes a log's last segment.
// A missing last segment is therefore recreated, because the journal may have the last copy of its
// records.
func (r *replay) begin(id segmentID) (*segmentReplay, error) {
	dir := filepath.Join(r.dir, id.log)
	entries, err := r.fs.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	found, last := false, true
	for _, e := range entries {
		if base, suffix, ok := files.ParseSegmentName(e.Name()); ok && suffix == files.SuffixLog {
			found, last = found || base == id.base, last && base <= id.base
		}
	}
	s := &segmentReplay{segmentID: id, path: files.SegmentPath(dir, id.base, files.SuffixLog)}
	s.skipped = !last && (!found || r.salvaging())
	if found || !last {
		return s, nil
	}
	return s, errors.Join(files.WriteUnsynced(r.fs, s.path, nil), r.fs.SyncDir(dir))
}

func (r *replay) writeAll() error {
	for _, s := range r.order {
		if err := r.write(s); err != nil {
			return err
		}
	}
	return nil
}

// write writes the bytes that were collected for a segment.
func (r *replay) write(s *segmentReplay) (err error) {
	p, pos := s.buffered, s.pos
	s.buffered, s.pos, r.buffered = nil, pos+int64(len(p)), r.buffered-len(p)
	if len(p) == 0 || s.skipped {
		return nil
	}
	f, err := r.fs.OpenFile(s.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if r.salvaging() {
		if s.skipped, err = conflictsWith(f, p, pos); s.skipped || err != nil {
			return err
		}
	}
	size, err := f.Size()
	if err != nil {
		return err
	}
	s.lost = s.lost || size < pos
	_, err = f.WriteAt(p, pos)
	return err
}

// conflictsWith reports whether the file has nonzero bytes at pos that differ from p.
func conflictsWith(f vfs.File, p []byte, pos int64) (bool, error) {
	have := make([]byte, len(p))
	n, err := f.ReadAt(have, pos)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	for i, b := range have[:n] {
		if b != 0 && b != p[i] {
			return true, nil
		}
	}
	return false, nil
}

func (r *replay) sync(disk vfs.Disk) error {
	if disk != nil {
		return disk.Sync()
	}
	for _, s := range r.order {
		if err := ignoreMissing(files.Sync(r.fs, s.path)); err != nil {
			return err
		}
	}
	return nil
}

// recordLosses raises the recovery points of the logs that have lost synced bytes.
func (r *replay) recordLosses() error {
	ends := map[files.TopicPartition]int64{}
	for _, s := range r.order {
		if s.lost || r.salvaging() && !s.skipped {
			if err := r.exposeHole(s); err != nil {
				return err
			}
		}
		if tp, kind := files.ParseDirName(s.log); s.lost && kind == "" {
			ends[tp] = max(ends[tp], s.end)
		}
	}
	if len(ends) == 0 {
		return nil
	}
	path := filepath.Join(r.dir, files.RecoveryPointFile)
	points, err := files.ReadCheckpoint(r.fs, path)
	if err != nil && !files.IsCorrupt(err) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for tp, point := range points {
		ends[tp] = max(ends[tp], point)
	}
	return files.WriteCheckpoint(r.fs, path, ends)
}

// exposeHole looks for missing bytes inside a segment, and ensures that recovery notices them.
// Below the recovery point, recovery reads only the batch headers after the last index entry. It
// would accept a batch whose header is intact but whose records are missing, so exposeHole erases
// that header and removes the index.
func (r *replay) exposeHole(s *segmentReplay) error {
	hole := s.size
	if err := commitlog.WalkSegmentFile(r.fs, s.path, s.base, func(pos int64, _ batch.Batch, bad error) error {
		if bad != nil {
			hole = min(hole, pos)
		}
		return nil
	}); err != nil || hole == s.size {
		return err
	}
	s.lost = true
	f, err := r.fs.OpenFile(s.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(make([]byte, batch.HeaderSize), hole)
	dir := filepath.Dir(s.path)
	return errors.Join(err, f.Sync(), f.Close(),
		ignoreMissing(r.fs.Remove(files.SegmentPath(dir, s.base, files.SuffixIndex))), r.fs.SyncDir(dir))
}
