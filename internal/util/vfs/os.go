package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// OS returns the real file system. Files and directories that it creates give no permissions to
// users other than their owner and group.
func OS() FS { return osFS{} }

type osFS struct{}

func (osFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	perm &^= otherUsersPerm
	f, err := openWithoutAtime(name, flag, perm)
	if flag&Direct != 0 && errors.Is(err, syscall.EINVAL) {
		f, err = openWithoutAtime(name, flag&^Direct, perm)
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

// openWithoutAtime opens a file whose reads do not change its access time, if that is allowed.
func openWithoutAtime(name string, flag int, perm fs.FileMode) (*os.File, error) {
	if flag&os.O_EXCL == 0 { // with O_EXCL, a failed open could not be retried
		// Only the file's owner may use noAccessTime.
		if f, err := open(name, flag|noAccessTime, perm); !errors.Is(err, syscall.EPERM) {
			return f, err
		}
	}
	return open(name, flag, perm)
}

func (osFS) ReadDir(name string) ([]fs.DirEntry, error) {
	d, err := openWithoutAtime(name, os.O_RDONLY|onlyDirectory, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = d.Close() }()
	entries, err := d.ReadDir(-1)
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return entries, err
}

func (osFS) MkdirAll(name string, perm fs.FileMode) error {
	if os.Mkdir(name, perm&^otherUsersPerm) == nil { // the usual case, which needs no check of the parents
		return nil
	}
	return os.MkdirAll(name, perm&^otherUsersPerm)
}

func (osFS) Stat(name string) (fs.FileInfo, error)     { return os.Stat(name) }
func (osFS) Rename(from, to string) error              { return os.Rename(from, to) }
func (osFS) SetModTime(name string, t time.Time) error { return os.Chtimes(name, time.Time{}, t) }
func (osFS) Remove(name string) error                  { return os.Remove(name) }
func (osFS) RemoveAll(name string) error               { return os.RemoveAll(name) }

func (osFS) SyncDir(name string) error {
	d, err := open(name, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	err = d.Sync()
	cerr := d.Close()
	if err == nil {
		err = cerr
	}
	return err
}

// osFile implements File on an os.File. System calls go through syscall.RawConn, which keeps the
// descriptor open while they run. A concurrent Close therefore cannot hand its number to another
// file.
type osFile struct {
	*os.File
	raw syscall.RawConn
}

func (f *osFile) OSFile() *os.File { return f.File }

func (f *osFile) Size() (int64, error) {
	i, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return i.Size(), nil
}

// maxIOV is the most buffers that Linux takes in one call (IOV_MAX).
const maxIOV = 1024

// writevAll calls write until all of bufs is written. It continues after a short write without
// modifying bufs.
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
