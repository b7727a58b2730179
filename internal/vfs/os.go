package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"
)

// OS is the file system of the machine. What it creates is closed to other users.
func OS() FS { return osFS{} }

type osFS struct{}

func (osFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	perm &^= others
	quiet := noAccessTime
	if flag&os.O_EXCL != 0 { // could not be retried
		quiet = 0
	}
	f, err := os.OpenFile(name, flag|quiet, perm)
	if errors.Is(err, syscall.EPERM) { // only the file's owner may use noAccessTime
		f, err = os.OpenFile(name, flag, perm)
	}
	if err != nil {
		return nil, err
	}
	raw, err := f.SyscallConn()
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return &osFile{File: f, raw: raw}, nil
}

func (osFS) Stat(name string) (fs.FileInfo, error)        { return os.Stat(name) }
func (osFS) ReadDir(name string) ([]fs.DirEntry, error)   { return os.ReadDir(name) }
func (osFS) MkdirAll(name string, perm fs.FileMode) error { return os.MkdirAll(name, perm&^others) }
func (osFS) Rename(from, to string) error                 { return os.Rename(from, to) }
func (osFS) SetModTime(name string, t time.Time) error    { return os.Chtimes(name, time.Time{}, t) }
func (osFS) Remove(name string) error                     { return os.Remove(name) }
func (osFS) RemoveAll(name string) error                  { return os.RemoveAll(name) }

func (osFS) SyncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}

// osFile adds to os.File what it lacks. The raw connection holds the descriptor while a system call runs, so that a
// Close in between cannot hand the number to another file.
type osFile struct {
	*os.File
	raw syscall.RawConn
}

func (f *osFile) Size() (int64, error) {
	i, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return i.Size(), nil
}

// maxIOV is the most buffers that Linux takes in one call (IOV_MAX).
const maxIOV = 1024

// writevAll calls write until all is written. bufs is not changed: what a short write left of a buffer is written from
// a copy of the slice header.
func writevAll(bufs [][]byte, off int64, write func([][]byte, int64) (int, error)) (done int, err error) {
	skip := 0 // bytes of bufs[0] that are written
	for {
		for len(bufs) > 0 && skip >= len(bufs[0]) {
			skip -= len(bufs[0])
			bufs = bufs[1:]
		}
		if len(bufs) == 0 {
			return done, nil
		}
		part := bufs[:min(len(bufs), maxIOV)]
		if skip > 0 {
			part = append([][]byte{bufs[0][skip:]}, part[1:]...)
		}
		n, err := write(part, off+int64(done))
		if err == syscall.EINTR {
			continue
		}
		if err == nil && n == 0 {
			err = io.ErrShortWrite
		}
		if err != nil {
			return done, err
		}
		done += n
		skip += n
	}
}
