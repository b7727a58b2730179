package files

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/karstlog/karst/internal/util/vfs"
)

// Read reads a small file whole.
func Read(fs vfs.FS, path string, maxBytes int64) ([]byte, error) {
	if p, ok := vfs.ReadSmall(fs, path); ok && int64(len(p)) <= maxBytes {
		return p, nil
	}
	f, err := fs.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > maxBytes {
		return nil, &CorruptError{Path: path, Pos: -1, Reason: "file is too large", Want: maxBytes, Got: size}
	}
	b := make([]byte, size)
	n, err := f.ReadAt(b, 0)
	if err != nil && err != io.EOF {
		return nil, err
	}
	return b[:n], nil
}

// ReadIfExists reads a file that may be large; nil when there is none.
func ReadIfExists(fsys vfs.FS, name string) ([]byte, error) {
	p, _, err := vfs.ReadFile(fsys, name)
	return p, err
}

// WriteUnsynced creates or overwrites a file with the content p, without syncing it.
func WriteUnsynced(fsys vfs.FS, name string, p []byte) error {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	if len(p) > 0 {
		_, err = f.WriteAt(p, 0)
	}
	return errors.Join(err, f.Close())
}

// Sync syncs the file name.
func Sync(fsys vfs.FS, name string) error {
	f, err := fsys.OpenFile(name, os.O_RDWR, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// MakeDir makes a directory and makes its name and those of its parents durable.
func MakeDir(fsys vfs.FS, path string) error {
	if err := fsys.MkdirAll(path, 0o755); err != nil {
		return err
	}
	for p := filepath.Dir(path); ; p = filepath.Dir(p) {
		if err := fsys.SyncDir(p); err != nil && !isUnwritableParent(err) {
			return err
		}
		if p == filepath.Dir(p) {
			return nil
		}
	}
}

// isUnwritableParent reports whether err comes from syncing a parent directory that this process
// cannot have changed, and so need not sync.
func isUnwritableParent(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.EINVAL)
}

// readParsed reads a small file whole and parses it. An error from the function parse becomes a
// *CorruptError.
func readParsed[T any](fs vfs.FS, path string, maxBytes int64, parse func([]byte) (T, error)) (T, error) {
	var none T
	b, err := Read(fs, path, maxBytes)
	if err != nil {
		return none, err
	}
	parsed, err := parse(b)
	if err != nil {
		return none, &CorruptError{Path: path, Pos: -1, Reason: err.Error()}
	}
	return parsed, nil
}

// CopyRange copies the bytes [from, end) of file f into the file to, beginning at position at.
func CopyRange(f, to vfs.File, from, end, at int64) error {
	buf := make([]byte, 256<<10)
	for from < end {
		p := buf[:min(int64(len(buf)), end-from)]
		if n, err := f.ReadAt(p, from); n < len(p) {
			return errors.Join(err, io.ErrUnexpectedEOF)
		}
		if _, err := to.WriteAt(p, at); err != nil {
			return err
		}
		from, at = from+int64(len(p)), at+int64(len(p))
	}
	return nil
}
