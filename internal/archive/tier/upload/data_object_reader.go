package upload

import (
	"errors"
	"io"
	"sort"
	"sync"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// dataObjectReader reads a data object's batches from the segments that contain them. A data object
// may span thousands of tiny segments, so the reader holds only one file open, and looks up the
// others again when it reaches them.
type dataObjectReader struct {
	log   commitlog.UploadSource
	parts []dataObjectPart

	mu      sync.Mutex
	open    commitlog.Slice // holds the batches of parts[current], or is empty
	current int
}

// dataObjectPart is the part of a data object that lies in one segment.
type dataObjectPart struct {
	commitlog.ReadOptions
	position, bytes int64 // within the data object
}

// add verifies the batches that o selects, as far as they lie in one segment, and makes them the
// data object's next part. It returns false if there are none.
func (r *dataObjectReader) add(o commitlog.ReadOptions, visit func(batch.Batch) error) (bool, error) {
	s, err := r.log.ReadVerified(o, visit)
	if err != nil || s.Len() == 0 {
		return false, err
	}
	part := dataObjectPart{ReadOptions: o, bytes: int64(s.Len())}
	if n := len(r.parts); n == 0 {
		r.open = s
	} else {
		part.position = r.parts[n-1].position + r.parts[n-1].bytes
		s.Release()
	}
	r.parts = append(r.parts, part)
	return true, nil
}

// ReadAt implements io.ReaderAt. It fails with errSuperseded if a segment has been deleted.
func (r *dataObjectReader) ReadAt(p []byte, at int64) (n int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n < len(p) && err == nil {
		i := sort.Search(len(r.parts), func(i int) bool { return r.parts[i].position+r.parts[i].bytes > at })
		if i == len(r.parts) {
			return n, io.EOF
		}
		if err := r.openLocked(i); err != nil {
			return n, err
		}
		part, read := r.parts[i], 0
		read, err = r.open.ReadAt(p[n:][:min(int64(len(p)-n), part.position+part.bytes-at)], at-part.position)
		n, at = n+read, at+int64(read)
	}
	return n, err
}

func (r *dataObjectReader) openLocked(i int) (err error) {
	if i == r.current && r.open.Len() > 0 {
		return nil
	}
	r.open.Release()
	r.current = i
	r.open, err = r.log.ReadVerified(r.parts[i].ReadOptions, func(batch.Batch) error { return nil })
	if errors.As(err, new(*commitlog.OffsetRangeError)) || err == nil && int64(r.open.Len()) != r.parts[i].bytes {
		r.open.Release()
		return errSuperseded
	}
	return err
}

// Release closes the reader's file.
func (r *dataObjectReader) Release() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open.Release()
}
