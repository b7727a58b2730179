package files

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// CorruptError is damage: bytes that were stored are not what is there now. Nothing was cut or rewritten because of it.
type CorruptError struct {
	Path   string
	Pos    int64  // byte position, -1 when the damage has none
	Reason string // what is wrong, in a few words
	Want   int64  // what should be there (offset, checksum ...), and
	Got    int64  // what is; both zero when the reason says it all

	Intact bool // the bytes at Pos are whole, so this is no torn write
}

func (e *CorruptError) Error() string {
	s := "damaged file " + e.Path
	if e.Pos >= 0 {
		s += fmt.Sprintf(" at %d", e.Pos)
	}
	return s + ": " + e.Detail()
}

// Detail is wrong, without the place.
func (e *CorruptError) Detail() string {
	if e.Want == 0 && e.Got == 0 {
		return e.Reason
	}
	return fmt.Sprintf("%s (want %d, got %d)", e.Reason, e.Want, e.Got)
}

func IsCorrupt(err error) bool {
	if err == nil { // the way of every read: without the allocation below
		return false
	}
	var c *CorruptError
	return errors.As(err, &c)
}

func MissingDirectory(path string) *CorruptError {
	return &CorruptError{Path: path, Pos: -1, Reason: "the partition's directory is missing"}
}

// OfflineError says that the directory is not trusted any more after an I/O error, or that the log was given up.
type OfflineError struct {
	Dir string
	Err error // the first error
}

func (e *OfflineError) Error() string {
	return fmt.Sprintf("%s is offline: %v", e.Dir, within(e.Dir, e.Err))
}

func (e *OfflineError) Unwrap() error { return e.Err }

// within shortens the path in an error of a file operation to what it is below dir, which the reader was told already.
func within(dir string, err error) error {
	p, ok := err.(*fs.PathError) //nolint:errorlint // of a wrapped one the text around it would be lost
	if !ok {
		return err
	}
	rel, rerr := filepath.Rel(dir, p.Path)
	if rerr != nil || strings.HasPrefix(rel, "..") {
		return err
	}
	if rel == "." {
		rel = "the directory"
	}
	return fmt.Errorf("%s %s: %w", p.Op, rel, p.Err)
}

// FullError refuses an append because the disk, or the part of it that may be used, is full. Nothing was written;
// retention and DeleteRecords go on working.
type FullError struct {
	Dir string
	Err error // from the system, nil when the reserve was reached
}

func (e *FullError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("log %s: the disk's reserve is reached", e.Dir)
	}
	return fmt.Sprintf("log %s: %v", e.Dir, e.Err)
}

func (e *FullError) Unwrap() error { return e.Err }

// StallError refuses a write while an earlier operation on the same disk is overdue. Nothing was written, and the caller
// may retry: the stall ends when the overdue operations return.
type StallError struct {
	Dir   string
	After time.Duration
}

func (e *StallError) Error() string {
	return fmt.Sprintf("disk of %s does not answer: a write or sync has taken longer than %s", e.Dir, e.After)
}

// IsDiskFull tells that there was no room for a write.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IgnoreDiskFull drops the error of a write that may be left out when there is no room for it.
func IgnoreDiskFull(err error) error {
	if IsDiskFull(err) {
		return nil
	}
	return err
}

// IsOutOfDescriptors tells that a file could not be opened because too many are: the disk was not asked.
func IsOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
