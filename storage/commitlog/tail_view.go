package commitlog

import (
	"context"
	"errors"
	"os"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// TailView is the tail of a log, from some batch to the log end. It includes the marker of each of
// its transactions that has ended, so it can be read without the rest of the log.
type TailView struct {
	segments []*segment
	first    locatedBatch
	Bytes    int64
}

// TailFrom returns a view of the batches that contain offsets at or above from.
func (l *Log) TailFrom(from int64) (TailView, error) {
	if err := l.Load(); err != nil {
		return TailView{}, err
	}
	all := l.segments.all()
	from = max(from, all[0].base)
	x := TailView{segments: all[segmentOf(all, from):]}
	s := x.segments[0]
	first, found, err := s.find(from, s.size.Load())
	if err != nil && !files.IsCorrupt(err) {
		return TailView{}, err
	}
	x.first = first
	if err != nil || !found {
		x.first = locatedBatch{base: s.base}
	}
	x.Bytes = totalSize(x.segments) - x.first.pos
	return x, nil
}

// WriteToDir copies the batches into segments in dir, and syncs those. It fails if one of the log's
// segments was replaced meanwhile.
func (x TailView) WriteToDir(ctx context.Context, fsys vfs.FS, dir string) error {
	for i, s := range x.segments {
		first := locatedBatch{base: s.base}
		if i == 0 {
			first = x.first
		}
		if err := s.copyFrom(ctx, first.pos, fsys, files.SegmentPath(dir, first.base, files.SuffixLog)); err != nil {
			return err
		}
	}
	return fsys.SyncDir(dir)
}

func (s *segment) copyFrom(ctx context.Context, pos int64, fsys vfs.FS, path string) error {
	from, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	to, err := fsys.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	const step = 16 << 20 // a larger sync could be mistaken for a disk stall
	for at, size := pos, s.size.Load(); at < size && err == nil; at += step {
		err = errors.Join(files.CopyRange(from, to, at, min(at+step, size), at-pos), to.Sync(), ctx.Err())
	}
	return errors.Join(err, to.Close())
}
