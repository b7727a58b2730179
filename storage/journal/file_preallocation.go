package journal

import (
	"errors"
	"math/bits"

	"github.com/karstlog/karst/storage/wal"
)

// NextFileSize returns the size of the file that PrepareNextFile would add. The size grows with the
// bytes that are waiting for retirement, so that a quiet journal is small and a busy one rarely
// switches files.
func (j *Journal) NextFileSize() int64 {
	return min(max(int64(1)<<bits.Len64(uint64(j.Bytes())), j.o.MinFileBytes), j.o.MaxFileBytes)
}

// PrepareNextFile adds a file, unless one is prepared already. The new file accepts commits
// immediately if there is no current file, and otherwise when the current file is full.
func (j *Journal) PrepareNextFile() error { return j.prepare(j.NextFileSize()) }

func (j *Journal) prepare(length int64) error {
	j.listing.Lock()
	defer j.listing.Unlock()
	f, spare := j.beginFile(length)
	if f == nil {
		return nil
	}
	if err := j.fill(f, spare); err != nil {
		return errors.Join(err, j.remove(f))
	}
	err := j.o.FS.Rename(j.path(f.id)+suffixRetired, j.path(f.id))
	if err == nil {
		err = list(j.o.FS, j.o.Dir, f.id)
	}
	if err == nil {
		f.f, err = wal.Open(j.o.FS, j.path(f.id))
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.next = f
	if j.mu.current == nil {
		j.sealLocked()
	}
	if err != nil { // the file may be listed, so it is retired like any other
		j.sealLocked()
		j.sealLocked()
	}
	return err
}

// beginFile returns a file that does not exist yet, and a spare one that it can overwrite.
func (j *Journal) beginFile(length int64) (f, spare *file) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.mu.next != nil {
		return nil, nil
	}
	if n := len(j.mu.spares); n > 0 {
		spare, j.mu.spares = j.mu.spares[n-1], j.mu.spares[:n-1]
	}
	j.mu.nextID++
	return &file{id: fileID{j.mu.nextID, wal.FormatPipelined}, length: length}, spare
}

// fill extends f to its length with zeros, under a name that a replay ignores. If it reuses a spare
// file, it erases everything but that file's newest commits, so that older records do not stay on
// the disk indefinitely.
func (j *Journal) fill(f, spare *file) error {
	path, written := j.path(f.id)+suffixRetired, int64(0)
	if spare != nil {
		if err := j.o.FS.Rename(j.path(spare.id)+suffixRetired, path); err != nil {
			return errors.Join(err, j.remove(spare))
		}
		f.length, written = max(f.length, spare.length), spare.size
	}
	opened, err := wal.Open(j.o.FS, path)
	if err != nil {
		return err
	}
	return errors.Join(wal.FillWithZeros(opened, written, f.length), opened.Close())
}

// remove deletes a file that is not listed. If that fails, the next startup deletes the file.
func (j *Journal) remove(f *file) error {
	f.close()
	return ignoreMissing(j.o.FS.Remove(j.path(f.id) + suffixRetired))
}

func (f *file) close() {
	if f.f != nil {
		_ = f.f.Close() // all acknowledged commits are already synced
	}
}
