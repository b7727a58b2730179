package dirstate

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/mark"
)

// doubtsFile lists, one per line, why the logs of a directory may be incomplete. An empty file also counts.
const doubtsFile = "karst.doubts"

// maxDoubts limits how many mere suspicions are stored for a log directory. A single one already
// has the full effect.
const maxDoubts = 16

// These suffixes must not change: they classify the lines that are stored in doubtsFile.
const (
	wasRepaired = " was repaired" // follows a partition's directory
	// WasDamaged ends the line about a corrupt journal.
	WasDamaged = " was damaged"
)

// Doubts are signs that a log directory has lost records, on their way to the marks of its logs.
// They are stored until the cluster has registered a later run of the broker.
type Doubts struct {
	writing sync.Mutex
	reasons atomic.Pointer[[]string]
}

// List returns the reasons to suspect that the log directory has lost records. It takes no lock.
func (x *Doubts) List() []string {
	if p := x.reasons.Load(); p != nil {
		return *p
	}
	return nil
}

// CausesFor returns what the doubts mean for one of the directory's logs.
func (x *Doubts) CausesFor(tp files.TopicPartition) (causes mark.Causes) {
	for _, reason := range x.List() {
		switch dir, repaired := strings.CutSuffix(reason, wasRepaired); {
		case repaired && files.PartitionOf(dir) == tp:
			causes |= mark.Repaired
		case strings.HasSuffix(reason, WasDamaged):
			causes |= mark.Salvaged
		default:
			causes |= mark.Suspect
		}
	}
	return causes
}

// Load reads the reasons to suspect lost records that earlier runs of the broker have stored.
func (x *Doubts) Load(fsys vfs.FS, dir string) error {
	b, err := files.ReadIfExists(fsys, filepath.Join(dir, doubtsFile))
	if b != nil {
		reasons := strings.Split(cmp.Or(strings.Trim(string(b), "\n\x00"), "an earlier start found signs of loss in "+dir), "\n")
		x.reasons.Store(&reasons)
	}
	return err
}

// Add durably stores a reason to suspect lost records. On a full disk the file may stay empty.
func (x *Doubts) Add(fsys vfs.FS, dir, reason string) error {
	x.writing.Lock()
	defer x.writing.Unlock()
	reasons := x.List()
	if len(reasons) >= maxDoubts && !strings.HasSuffix(reason, WasDamaged) || slices.Contains(reasons, reason) {
		return nil
	}
	reasons = append(slices.Clip(reasons), reason)
	x.reasons.Store(&reasons)
	err := vfs.WriteSynced(fsys, filepath.Join(dir, doubtsFile), []byte(strings.Join(reasons, "\n")+"\n"))
	return errors.Join(files.IgnoreDiskFull(err), fsys.SyncDir(dir))
}

// AddInMemory records a reason to suspect lost records for this run only, unless a reason is known
// already. It never waits for the disk.
func (x *Doubts) AddInMemory(reason string) { x.reasons.CompareAndSwap(nil, &[]string{reason}) }

// Clear removes all reasons to suspect lost records. The caller syncs the directory.
func (x *Doubts) Clear(fsys vfs.FS, dir string) error {
	x.writing.Lock()
	defer x.writing.Unlock()
	if x.reasons.Swap(nil) == nil {
		return nil
	}
	return fsys.RemoveAll(filepath.Join(dir, doubtsFile))
}

// FailureMark names the empty file that says that a log directory had an I/O error. The kernel may then have dropped
// pages, as a power cut does. The mark needs no sync: it matters only within one boot.
func FailureMark(dir uuid.UUID) string { return "karst.failed-" + dir.String() }
