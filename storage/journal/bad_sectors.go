package journal

import (
	"errors"
	"io"
	"syscall"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/wal"
)

// badSectorFile returns zeros for the persistently unreadable sectors of a journal file. Reads must
// begin at a sector boundary.
//
// The journal is read twice, and both passes must see the same entries. Only the first pass
// therefore adds to the set of unreadable sectors, and the second pass does not retry them.
type badSectorFile struct {
	vfs.File
	unreadable map[int64]bool // by position
	firstPass  bool
}

// isUnreadable reports whether a read has failed because of the medium.
func isUnreadable(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG)
}

func (f badSectorFile) ReadAt(p []byte, off int64) (n int, err error) {
	if len(f.unreadable) == 0 {
		if n, err := f.File.ReadAt(p, off); !isUnreadable(err) {
			return n, err
		}
	}
	size, err := f.Size()
	for ; err == nil && n < len(p); n += wal.SectorSize {
		pos, s := off+int64(n), p[n:min(n+wal.SectorSize, len(p))]
		if pos+int64(len(s)) > size {
			return n, io.EOF
		}
		if err := f.readSector(s, pos); err != nil {
			return n, err
		}
	}
	return min(n, len(p)), err
}

func (f badSectorFile) readSector(s []byte, pos int64) error {
	if !f.unreadable[pos] {
		if _, err := f.File.ReadAt(s, pos); !isUnreadable(err) || !f.firstPass {
			return err
		}
		f.unreadable[pos] = true
	}
	clear(s)
	return nil
}
