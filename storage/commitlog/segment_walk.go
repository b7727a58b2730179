package commitlog

import (
	"io"
	"os"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// visitedBatch is the batch that the function walk is visiting.
type visitedBatch struct {
	segment *segment
	index   int // index of the segment in the list
	pos     int64
	header  batch.Batch // valid until the next batch
	sc      *scan
}

// whole returns the batch with its records. The bytes are valid until the next batch is visited.
func (w *visitedBatch) whole() (batch.Batch, error) { return w.sc.wholeBatch(w.header) }

// walk visits the headers of the batches that overlap [from, to). The segments must not be truncated meanwhile.
func walk(segs []*segment, from, to int64, visit func(*visitedBatch) error) error {
	for i := segmentOf(segs, from); i < len(segs) && segs[i].base < to; i++ {
		if err := segs[i].walkBatches(i, from, to, visit); err != nil {
			return err
		}
	}
	return nil
}

func (s *segment) walkBatches(index int, from, to int64, visit func(*visitedBatch) error) error {
	size, pos := s.size.Load(), int64(0)
	if from > s.base {
		b, ok, err := s.find(from, size)
		if err != nil || !ok {
			return err
		}
		pos = b.pos
	}
	f, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	w := visitedBatch{segment: s, index: index, sc: newScan(f, s.path, pos, size, s.base, recoverChunk)}
	defer w.sc.close()
	w.sc.sparse = true
	for {
		h, err := w.sc.header()
		if err == io.EOF || err == nil && h.BaseOffset() >= to {
			return nil
		}
		if err != nil {
			return err
		}
		w.header, w.pos = h, w.sc.pos
		size, next := int64(h.Size()), h.NextOffset()
		if err := visit(&w); err != nil {
			return err
		}
		w.sc.pos, w.sc.next, w.sc.stride = w.sc.pos+size, next, size
	}
}

// WalkSegmentFile visits the batches of a .log file. For a batch with a wrong checksum, the
// function visit gets the batch and an error. If the rest of the file cannot be parsed, visit gets
// only the error, and the walk ends.
func WalkSegmentFile(fsys vfs.FS, path string, base int64, visit func(pos int64, b batch.Batch, bad error) error) error {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	sc := newScan(f, path, 0, size, base, recoverChunk)
	defer sc.close()
	for retries := 3; sc.pos < min(size, sc.end); {
		b, bad := sc.header()
		if bad == nil {
			b, bad = sc.wholeBatch(b)
		}
		if bad == nil {
			bad = sc.verifyChecksum(b)
		} else if !files.IsCorrupt(bad) {
			return bad
		} else if zero, err := zeroFrom(f, sc.pos, sc.end); err == nil && zero {
			return nil
		}
		if bad != nil && retries > 0 && size%pageSize == 0 { // a running broker may be filling or trimming its padding
			retries--
			time.Sleep(10 * time.Millisecond)
			sc.have = 0
			if sc.end, err = f.Size(); err != nil {
				return err
			}
			continue
		}
		if err := visit(sc.pos, b, bad); err != nil || b == nil {
			return err
		}
		sc.skip(b)
	}
	return nil
}
