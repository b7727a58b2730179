package quorum

import (
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
)

const serverIDName = "server-id"

// journalNotice is the first line of the server-id file while the log has a journal. Release 0.8.0
// and earlier cannot read the journal, and must not start without its entries. The notice makes
// them reject the file before they change anything, and they print it in their error.
const journalNotice = "# Nothing is corrupt; do not move or delete any file. Karst 0.9.0 or later was not shut down " +
	"cleanly, and this release cannot read its journal. Start the newer release once and stop it cleanly.\n"

// serverIDFile is the content of the server-id file.
type serverIDFile struct {
	id        string
	journaled bool
}

func readServerID(fsys vfs.FS, dir string) (serverIDFile, error) {
	b, found, err := vfs.ReadFile(fsys, filepath.Join(dir, serverIDName))
	if err == nil && !found {
		err = fs.ErrNotExist
	}
	id, journaled := strings.CutPrefix(string(b), journalNotice)
	return serverIDFile{strings.TrimSpace(id), journaled}, err
}

func (f serverIDFile) write(fsys vfs.FS, dir string) error {
	text := f.id + "\n"
	if f.journaled {
		text = journalNotice + text
	}
	if err := vfs.ReplaceWithoutDirSync(fsys, filepath.Join(dir, serverIDName), []byte(text)); err != nil {
		return err
	}
	return vfs.SyncDirIfPossible(fsys, dir)
}

// setJournalNotice adds or removes the journalNotice, and syncs the directory.
func setJournalNotice(fsys vfs.FS, dir string, journaled bool) error {
	f, err := readServerID(fsys, dir)
	if err != nil {
		return err
	}
	if f.journaled == journaled {
		return vfs.SyncDirIfPossible(fsys, dir)
	}
	f.journaled = journaled
	return f.write(fsys, dir)
}
