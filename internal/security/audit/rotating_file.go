package audit

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

const (
	maxFileBytes = 64 << 20
	keptFiles    = 5 // the current file, and the older ones with the suffixes .1 to .4
)

// File is an audit log on disk that rotates by size. It is not safe for concurrent use.
type File struct {
	path  string
	limit int64
	f     *os.File // nil after a failure; the next write opens the file again
	info  fs.FileInfo
}

// OpenFile opens or creates the log at path, readable by its owner only.
func OpenFile(path string) (*File, error) {
	f := &File{path: path, limit: maxFileBytes}
	if err := f.open(); err != nil {
		return nil, err
	}
	return f, nil
}

// open opens the file. It also terminates a line that a crash or a full disk left incomplete, so
// that the next line stays readable.
func (f *File) open() (err error) {
	if f.f, err = os.OpenFile(f.path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600); err != nil {
		return err
	}
	if f.info, err = f.f.Stat(); err == nil && f.info.Mode().IsRegular() && f.info.Size() > 0 {
		var last [1]byte
		if _, err = f.f.ReadAt(last[:], f.info.Size()-1); err == nil && last[0] != '\n' {
			_, err = f.f.WriteString("\n")
		}
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	return nil
}

// Write appends a line. It starts a new file if the current one is full, or was moved away by a tool such as logrotate.
func (f *File) Write(line []byte) (int, error) {
	info, err := os.Stat(f.path)
	full := err == nil && info.Mode().IsRegular() && info.Size()+int64(len(line)) > f.limit
	if full {
		if err := f.rotate(); err != nil {
			return 0, err
		}
	}
	if full || f.f == nil || err != nil || !os.SameFile(info, f.info) {
		if err := errors.Join(f.Close(), f.open()); err != nil {
			return 0, err
		}
	}
	n, err := f.f.Write(line)
	if err != nil {
		err = errors.Join(err, f.Close())
	}
	return n, err
}

func (f *File) rotate() error {
	if err := f.Close(); err != nil {
		return err
	}
	older := func(n int) string { return fmt.Sprintf("%s.%d", f.path, n) }
	for n := keptFiles - 1; n > 1; n-- {
		if err := os.Rename(older(n-1), older(n)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.Rename(f.path, older(1))
}

// Close closes the file.
func (f *File) Close() error {
	open := f.f
	if open == nil {
		return nil
	}
	f.f = nil
	return open.Close()
}
