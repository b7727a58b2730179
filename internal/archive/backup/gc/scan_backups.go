package gc

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
)

// ScanBackups lists the backups in the store, and caches their names and headers. It reads only the
// headers of backups that are new or missing from the listing, and that of the newest complete
// backup: older backups are deleted in its favour, and a stale listing may still show it after its
// deletion.
func (s *Collector) ScanBackups(ctx context.Context) (l backupstore.Listing, _ error) {
	s.mu.Lock()
	names := maps.Clone(s.mu.known)
	s.mu.Unlock()
	listed := map[metadata.ObjectName]bool{}
	if err := backupstore.WalkObjects(ctx, s.o.Store, archive.BackupsPrefix, func(k archive.ObjectKey, _ int64) error {
		names[k.Name], listed[k.Name] = true, true
		return nil
	}); err != nil {
		return l, err
	}
	var unread []metadata.ObjectName
	var remembered []archive.BackupHeader
	s.mu.Lock()
	for name := range names {
		if h, ok := s.mu.heads[name]; ok && listed[name] {
			remembered = append(remembered, h)
		} else {
			unread = append(unread, name)
		}
	}
	s.mu.Unlock()
	if err := s.readHeaders(ctx, unread, &l); err != nil {
		return backupstore.Listing{}, err
	}
	for confirmed := false; !confirmed; {
		newest, ok := archive.ChooseBackup(remembered, 0, false)
		if !ok {
			break
		}
		remembered = slices.DeleteFunc(remembered, func(h archive.BackupHeader) bool { return h == newest })
		if err := s.readHeaders(ctx, []metadata.ObjectName{newest.Name}, &l); err != nil {
			return backupstore.Listing{}, err
		}
		confirmed = slices.Contains(l.Headers, newest)
	}
	l.Headers = append(l.Headers, remembered...)
	slices.SortFunc(l.Headers, archive.CompareBackups)
	slices.SortFunc(l.Unreadable, func(a, b backupstore.UnreadableBackup) int { return a.Name.Compare(b.Name.ArchiveVersion) })
	return l, nil
}

// readHeaders reads the headers of backups, adds them to l, and remembers which backups exist.
func (s *Collector) readHeaders(ctx context.Context, names []metadata.ObjectName, l *backupstore.Listing) error {
	heads, errs := make([]archive.BackupHeader, len(names)), make([]error, len(names))
	if err := backupstore.ForEachParallel(len(names), func(i int) error {
		if heads[i], errs[i] = backupstore.ReadHeader(ctx, s.o.Store, names[i]); backupstore.IsPermanentlyUnreadable(errs[i]) {
			return nil
		}
		return errs[i]
	}); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, name := range names {
		delete(s.mu.heads, name)
		s.mu.known[name] = true
		switch {
		case errs[i] == nil:
			s.mu.heads[name], l.Headers = heads[i], append(l.Headers, heads[i])
		case errors.Is(errs[i], objstore.ErrNotFound):
			delete(s.mu.known, name)
		default:
			l.Unreadable = append(l.Unreadable, backupstore.UnreadableBackup{Name: name, Err: errs[i]})
		}
	}
	return nil
}

// forgetHeaders makes the next scan read these backups' headers again.
func (s *Collector) forgetHeaders(names ...metadata.ObjectName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		delete(s.mu.heads, name)
	}
}
