package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/wal"
)

// fileID identifies a journal file. The upper half of its number is random for each run of the
// broker, so that the sectors of an earlier file are never mistaken for those of a new one. The
// lower half is a counter.
type fileID struct {
	number wal.FileGeneration
	format wal.Format
}

// A Karst release that does not know a file's prefix cannot remove that file from the list, and
// therefore fails to open the log directory.
var filePrefixes = [...]string{wal.FormatSequential: "karst.journal-", wal.FormatPipelined: "karst.journal-v2-"}

func (id fileID) name() string {
	return fmt.Sprintf("%s%016x", filePrefixes[id.format], uint64(id.number))
}

func (id fileID) compare(other fileID) int { return cmp.Compare(id.number, other.number) }

func parseName(name string) (fileID, bool) {
	for format, prefix := range filePrefixes {
		number, err := strconv.ParseUint(strings.TrimPrefix(name, prefix), 16, 64)
		if id := (fileID{wal.FileGeneration(number), wal.Format(format)}); err == nil && id.name() == name {
			return id, true
		}
	}
	return fileID{}, false
}

// listPath returns the directory that lists the files needed for recovery. It contains an empty
// file of the same name for each of them.
func listPath(dir string) string { return filepath.Join(dir, dirstate.CleanShutdownFile) }

// suffixRetired marks a file that is no longer needed.
const suffixRetired = ".retired"

// renameWithSuffix durably appends a suffix to a file's name. It is called before unlist, so a file
// without a suffix is known to be needed even if the list has been deleted.
func renameWithSuffix(fsys vfs.FS, dir string, id fileID, suffix string) error {
	path := filepath.Join(dir, id.name())
	if err := ignoreMissing(fsys.Rename(path, path+suffix)); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// list adds a file to the list, durably. The file's own name becomes durable first.
func list(fsys vfs.FS, dir string, id fileID) error {
	if err := fsys.MkdirAll(listPath(dir), 0o755); err != nil {
		return err
	}
	if err := fsys.SyncDir(dir); err != nil {
		return err
	}
	if err := files.WriteUnsynced(fsys, filepath.Join(listPath(dir), id.name()), nil); err != nil {
		return err
	}
	return fsys.SyncDir(listPath(dir))
}

// unlist takes a file off the list, durably.
func unlist(fsys vfs.FS, dir string, id fileID) error {
	if err := ignoreMissing(fsys.Remove(filepath.Join(listPath(dir), id.name()))); err != nil {
		return err
	}
	return ignoreMissing(fsys.SyncDir(listPath(dir)))
}

// removeList removes the empty list, durably. Other programs can then open the log directory.
func removeList(fsys vfs.FS, dir string) error {
	if err := ignoreMissing(fsys.Remove(listPath(dir))); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
