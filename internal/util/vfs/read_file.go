package vfs

import (
	"errors"
	"io"
	"os"
)

// SmallReader is an FS with a quick way to read a small file. At startup, a broker reads several
// such files for each log.
type SmallReader interface {
	// ReadSmall returns the file's content. If ok is false, the caller must open and read the file
	// instead.
	ReadSmall(name string) (p []byte, ok bool)
}

// ReadSmall uses the SmallReader of fsys, if it is one.
func ReadSmall(fsys FS, name string) (p []byte, ok bool) {
	if r, ok := fsys.(SmallReader); ok {
		return r.ReadSmall(name)
	}
	return nil, false
}

// ReadFile returns the content of a file of any size. For a missing file, found is false and err is
// nil.
func ReadFile(fsys FS, name string) (p []byte, found bool, err error) {
	if p, ok := ReadSmall(fsys, name); ok {
		return p, true, nil
	}
	f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	n, err := f.Size()
	p = make([]byte, n)
	if err == nil && n > 0 {
		_, err = f.ReadAt(p, 0)
	}
	if err == io.EOF { // the file shrank meanwhile
		err = nil
	}
	return p, true, errors.Join(err, f.Close())
}
