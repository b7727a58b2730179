package journal

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// errSync marks the failure of a sync of the segments.
var errSync = errors.New("cannot sync the log segments")

// Recover replays the journal that a crash has left in a log directory into the segments, and
// removes the journal. last is the state of that directory, which must not be in use. If the
// journal is corrupt, Recover salvages the intact commits, keeps the corrupt files, and returns the
// corruptions. It can be repeated after an error or a crash.
func Recover(fsys vfs.FS, dir string, last *dirstate.State) ([]*files.CorruptError, error) {
	p, err := Read(lenientFS{fsys}, dir)
	if p == nil || err != nil {
		return nil, err
	}
	failed := last.WritesFailed(fsys)
	if !failed {
		err = p.restore(last)
	}
	if failed || errors.Is(err, errSync) { // the sync may report an old error of any other file
		if err = last.DiscardWriteErrors(fsys); err == nil {
			err = p.restore(last)
		}
	}
	if err != nil {
		return p.Corruptions, err
	}
	return p.Corruptions, p.Remove()
}

// losesRecords reports whether the journal's corruption may have caused a loss of records. If the
// process was only killed, the segments contain all records, unless another program has run since.
func (p *Unreplayed) losesRecords(last *dirstate.State) bool {
	return len(p.Corruptions) > 0 && (!last.PageCacheSurvived() || !p.hasList)
}

// restore makes the journal's surviving records durable in the segments.
func (p *Unreplayed) restore(last *dirstate.State) error {
	disk, err := p.fs.OpenDisk(p.dir)
	if err == nil {
		defer func() { _ = disk.Close() }()
	} else {
		disk = nil
	}
	switch {
	case len(p.Corruptions) == 0:
	case p.losesRecords(last):
		// It is unknown which logs the lost commits belonged to, so a loss is suspected for all of
		// them.
		var d dirstate.SuspectedLosses
		if err := d.Load(p.fs, p.dir); err != nil {
			return err
		}
		if err := d.Add(p.fs, p.dir, "the journal of "+p.dir+dirstate.CorruptJournalSuffix); err != nil {
			return err
		}
	case disk != nil:
		return syncError(disk.Sync())
	default:
		return syncError(last.SyncFiles(p.fs))
	}
	return p.Replay(disk)
}

func syncError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errSync, err)
}

// lenientFS tolerates a file system that cannot sync directories.
type lenientFS struct{ vfs.FS }

func (f lenientFS) SyncDir(name string) error { return vfs.SyncDirIfPossible(f.FS, name) }
