package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
)

// On Windows, kctl only reads log files. A broker renames and removes open files and syncs
// directories, none of which Windows allows. Every writer locks its directory first, so Lock
// returns this error.
var errReadOnly = errors.New("a data directory cannot be opened on Windows: use WSL or the container image")

// DescriptorLimit returns how many handles a process may have.
func DescriptorLimit() uint64 { return 1 << 24 }

// LockShared does nothing: no process holds an exclusive lock.
func LockShared(*os.File) error { return nil }

func (osFS) Lock(name string) (io.Closer, error) {
	return nil, &fs.PathError{Op: "lock", Path: name, Err: errReadOnly}
}

func (osFS) Space(string) (total, free int64, err error) { return 0, 0, nil }

func (f *osFile) Map(n int64) (Mapping, error) {
	b := make(fileCopy, n)
	if _, err := f.ReadAt(b, 0); err != nil {
		return nil, err
	}
	return b, nil
}

// fileCopy is a copy in memory that replaces the mapping of a file which does not change.
type fileCopy []byte

func (c fileCopy) Bytes() []byte { return c }
func (fileCopy) Close() error    { return nil }

// Device returns "", because the file system of a file is not known on Windows.
func Device(fs.FileInfo) string { return "" }
