package inspect

import (
	"fmt"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/journal"
)

// ReplayJournal does with the journal of the log directory root what a start would do; see
// journal.Recover. The directory must not be in use.
func ReplayJournal(fsys vfs.FS, root string) error {
	last, err := dirstate.Read(fsys, root)
	if err == nil {
		_, err = journal.Recover(fsys, root, last)
	}
	return err
}

// CheckJournalReplayed returns an error if the segments in one of the log directories may lack records,
// because its journal has not been replayed.
func CheckJournalReplayed(fsys vfs.FS, roots []string) error {
	for _, root := range roots {
		if entries, err := fsys.ReadDir(root); err == nil && journal.Exists(entries) {
			return fmt.Errorf("log directory %s was not shut down cleanly, and its journal has not been replayed; "+
				"run `kctl storage repair %s` first", root, humanize.ShellQuote(root))
		}
	}
	return nil
}
