package inspect

import (
	"fmt"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/journal"
)

// ReplayJournal brings the records of the journal that a crash has left in the log directory root
// into the segments, and removes the journal. It salvages what it can of a damaged one, and records
// that the logs may be incomplete. The directory must not be in use.
func ReplayJournal(fsys vfs.FS, root string) error {
	pending, err := journal.Read(fsys, root)
	if pending == nil || err != nil {
		return err
	}
	if len(pending.Damage) > 0 {
		var d dirstate.Doubts
		if err := d.Load(fsys, root); err != nil {
			return err
		}
		if err := d.Add(fsys, root, "the journal of "+root+" was damaged"); err != nil {
			return err
		}
	}
	if err := pending.Replay(nil); err != nil {
		return err
	}
	return pending.Remove()
}

// RefuseJournal returns an error if the segments in one of the log directories may lack records,
// because its journal has not been replayed.
func RefuseJournal(fsys vfs.FS, roots []string) error {
	for _, root := range roots {
		if entries, err := fsys.ReadDir(root); err == nil && journal.Exists(entries) {
			return fmt.Errorf("a crash has left records of %s in its journal: run `kctl storage repair %s` first",
				root, humanize.ShellWord(root))
		}
	}
	return nil
}
