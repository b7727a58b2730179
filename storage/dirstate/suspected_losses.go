package dirstate

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// suspectedLossesFile lists, one per line, why the logs of a directory may be incomplete. An empty file also counts.
const suspectedLossesFile = "karst.doubts"

// maxSuspectedLosses limits how many reasons are stored for a log directory, because a single one
// already has the full effect. A corrupt journal is stored regardless of the limit.
const maxSuspectedLosses = 16

// These suffixes must not change: they classify the lines that are stored in suspectedLossesFile.
const (
	repairedSuffix = " was repaired" // follows a partition's directory
	// CorruptJournalSuffix ends the line about a corrupt journal.
	CorruptJournalSuffix = " was damaged"
)

// SuspectedLosses holds the reasons to suspect that a log directory has lost records. Startup
// converts them into marks on the directory's logs. They are stored until the cluster has
// registered a later run of the broker.
type SuspectedLosses struct {
	writing sync.Mutex
	reasons atomic.Pointer[[]string]
}

// Reasons returns the reasons to suspect that the log directory has lost records. It takes no lock.
func (x *SuspectedLosses) Reasons() []string {
	if p := x.reasons.Load(); p != nil {
		return *p
	}
	return nil
}

// CausesFor returns the causes that the suspected losses add to the mark of one of the directory's
// logs.
func (x *SuspectedLosses) CausesFor(tp files.TopicPartition) (causes incomplete.Causes) {
	for _, reason := range x.Reasons() {
		switch dir, repaired := strings.CutSuffix(reason, repairedSuffix); {
		case repaired && files.PartitionOfDir(dir) == tp:
			causes |= incomplete.CauseRepaired
		case strings.HasSuffix(reason, CorruptJournalSuffix):
			causes |= incomplete.CauseJournalSalvaged
		default:
			causes |= incomplete.CauseSuspectedLoss
		}
	}
	return causes
}

// Load reads the reasons to suspect lost records that earlier runs of the broker have stored.
func (x *SuspectedLosses) Load(fsys vfs.FS, dir string) error {
	b, err := files.ReadIfExists(fsys, filepath.Join(dir, suspectedLossesFile))
	if b != nil {
		reasons := strings.Split(cmp.Or(strings.Trim(string(b), "\n\x00"), "an earlier start found signs of loss in "+dir), "\n")
		x.reasons.Store(&reasons)
	}
	return err
}

// Add durably stores a reason to suspect lost records. On a full disk the file may stay empty.
func (x *SuspectedLosses) Add(fsys vfs.FS, dir, reason string) error {
	x.writing.Lock()
	defer x.writing.Unlock()
	reasons := x.Reasons()
	if len(reasons) >= maxSuspectedLosses && !strings.HasSuffix(reason, CorruptJournalSuffix) || slices.Contains(reasons, reason) {
		return nil
	}
	reasons = append(slices.Clip(reasons), reason)
	x.reasons.Store(&reasons)
	err := vfs.WriteSynced(fsys, filepath.Join(dir, suspectedLossesFile), []byte(strings.Join(reasons, "\n")+"\n"))
	return errors.Join(files.IgnoreDiskFull(err), fsys.SyncDir(dir))
}

// AddInMemory records a reason to suspect lost records for this run only, unless a reason is known
// already. It never waits for the disk.
func (x *SuspectedLosses) AddInMemory(reason string) {
	x.reasons.CompareAndSwap(nil, &[]string{reason})
}

// Clear removes all reasons to suspect lost records. The caller syncs the directory.
func (x *SuspectedLosses) Clear(fsys vfs.FS, dir string) error {
	x.writing.Lock()
	defer x.writing.Unlock()
	if x.reasons.Swap(nil) == nil {
		return nil
	}
	return fsys.RemoveAll(filepath.Join(dir, suspectedLossesFile))
}

// IOErrorMarkerName returns the name of the empty file that records an I/O error in a log
// directory. After such an error the kernel may have dropped pages, with the same effect as a power
// loss. The marker needs no sync, because it matters only until the next reboot.
func IOErrorMarkerName(dir uuid.UUID) string { return "karst.failed-" + dir.String() }
