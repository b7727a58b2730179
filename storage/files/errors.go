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

// CorruptError reports stored bytes that have changed or are missing. The files were left untouched.
type CorruptError struct {
	Path   string
	Pos    int64  // byte position of the corruption, or -1 if it has none
	Reason string // what is wrong, in a few words
	Want   int64  // expected value, such as an offset or a checksum
	Got    int64  // actual value; both are zero if Reason is enough

	Intact bool // the batch at Pos is complete, so this is not a torn write
}

func (e *CorruptError) Error() string {
	s := "corrupt file " + e.Path
	if e.Pos >= 0 {
		s += fmt.Sprintf(" at byte %d", e.Pos)
	}
	return s + ": " + e.Detail()
}

// Detail describes the corruption without its location.
func (e *CorruptError) Detail() string {
	if e.Want == 0 && e.Got == 0 {
		return e.Reason
	}
	return fmt.Sprintf("%s (expected %d, got %d)", e.Reason, e.Want, e.Got)
}

// IsCorrupt reports whether err wraps a *CorruptError.
func IsCorrupt(err error) bool {
	_, ok := errors.AsType[*CorruptError](err)
	return ok
}

// MissingDirectoryError is the error for a recorded partition whose directory is gone.
func MissingDirectoryError(path string) *CorruptError {
	return &CorruptError{Path: path, Pos: -1, Reason: "the partition's directory is missing"}
}

// OfflineError indicates that a directory had an I/O error, or that a log is closed.
type OfflineError struct {
	Dir string
	Err error // the first error
}

func (e *OfflineError) Error() string {
	return fmt.Sprintf("%s is offline: %v", e.Dir, relativeTo(e.Dir, e.Err))
}

func (e *OfflineError) Unwrap() error { return e.Err }

// relativeTo makes the path in err relative to dir, which the message already names.
func relativeTo(dir string, err error) error {
	p, ok := err.(*fs.PathError) //nolint:errorlint // unwrapping would lose the outer text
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

// FullError indicates that an append was rejected because the disk is full or has reached its
// reserve. Nothing was written. Retention and DeleteRecords still work.
type FullError struct {
	Dir string
	Err error // the system's error; nil if only the disk's reserve was reached
}

func (e *FullError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("log %s: free disk space is below karst.disk.reserve", e.Dir)
	}
	return fmt.Sprintf("log %s: %v", e.Dir, e.Err)
}

func (e *FullError) Unwrap() error { return e.Err }

// StallError indicates that a write was rejected because an earlier operation on the same disk is
// overdue. Nothing was written, and the caller may retry: the stall ends when the overdue
// operations return.
type StallError struct {
	Dir   string
	After time.Duration
}

func (e *StallError) Error() string {
	return fmt.Sprintf("the disk of %s is not responding: a write or sync has taken longer than %s", e.Dir, e.After)
}

// IsDiskFull reports whether err means that disk space or quota has run out.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IgnoreDiskFull returns nil for a full disk, and err otherwise.
func IgnoreDiskFull(err error) error {
	if IsDiskFull(err) {
		return nil
	}
	return err
}

// IsOutOfDescriptors reports whether err means too many open files. The operation then never reached the disk.
func IsOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
