package certs

import (
	"encoding/pem"
	"fmt"
	"net/url"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
)

// savedListsPath returns the file for the current revocation lists of s, or "" if none are
// saved.
func (w *Watcher) savedListsPath(s *Source) string {
	if w.Dir == "" || s.Current().revoked == nil {
		return ""
	}
	return filepath.Join(w.Dir, "revoked-"+url.PathEscape(s.name)+".crl")
}

// restoreLists reinstates the revocation lists that were saved before the restart, unless newer
// ones replace them.
func (w *Watcher) restoreLists(s *Source) error {
	path := w.savedListsPath(s)
	if path == "" {
		return nil
	}
	saved, err := w.readSavedLists(path)
	if err != nil {
		return fmt.Errorf("cannot load the saved revocation lists: %w; if %s is up to date, delete %s",
			err, s.config.CRL, path)
	}
	s.publish(s.Current(), s.Current().revoked.mergeWith(saved))
	return nil
}

func (w *Watcher) readSavedLists(path string) ([]revocationList, error) {
	text, found, err := vfs.ReadFile(w.FS, path)
	if err != nil || !found {
		return nil, err
	}
	return parseLists(string(text), nil)
}

// saveLists saves the current revocation lists if they have changed. Open leaves that to the first
// reload, because it may run before the data directory is created and locked.
func (w *Watcher) saveLists(s *Source) error {
	path, current := w.savedListsPath(s), s.Current().revoked
	if path == "" || current == s.saved {
		return nil
	}
	var text []byte
	for _, l := range current.lists {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: pemList, Bytes: l.der})...)
	}
	if err := vfs.WriteAtomic(w.FS, path, text); err != nil {
		return fmt.Errorf("cannot save the revocation lists: %w", err)
	}
	s.saved = current
	return nil
}
