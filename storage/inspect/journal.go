package inspect

import (
	"fmt"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/journal"
)

// ReplayJournal replays the journal of the log directory root, as a broker does at startup; see
// journal.Recover. The directory must not be in use.
func ReplayJournal(fsys vfs.FS, root string) error {
	last, err := dirstate.Read(fsys, root)
	if err == nil {
		_, err = journal.Recover(fsys, root, last)
	}
	return err
}

// CheckJournalReplayed returns an error if records may be missing from the segments in one of the
// log directories, because its journal has not been replayed.
func CheckJournalReplayed(fsys vfs.FS, roots []string) error {
	for _, root := range roots {
		if entries, err := fsys.ReadDir(root); err == nil && journal.Exists(entries) {
			return fmt.Errorf("log directory %s was not shut down cleanly, and its journal has not been replayed; "+
				"run `kctl storage repair %s` first", root, humanize.ShellQuote(root))
		}
	}
	return nil
}
