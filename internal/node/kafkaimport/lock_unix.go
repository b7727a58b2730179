//go:build unix

package kafkaimport

import (
	"os"
	"syscall"

	"github.com/karstlog/karst/internal/util/vfs"
)

// hasRecordLock reports whether another process holds a POSIX record lock on a file, as Java takes them.
func hasRecordLock(fsys vfs.FS, path string) bool {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	lock := syscall.Flock_t{Type: syscall.F_WRLCK}
	file := f.OSFile()
	return file != nil && syscall.FcntlFlock(file.Fd(), syscall.F_GETLK, &lock) == nil && lock.Type != syscall.F_UNLCK
}
