// Package backupstore works with the backups in an object store, and needs no running cluster. It
// lists, reads and verifies backups (List, Read, Verify), searches them by time and lineage
// (History), and changes and watches the store's owner (PlanOwnershipClaim, CompareAndSwapOwner,
// WatchOwnerHeartbeat). Package archive defines the terms and the formats.
package backupstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// parallel is how many requests one operation has in flight. headerReaders is that limit for
	// requests that read only the headers of backups.
	parallel, headerReaders = 16, 32
	// listPage is the number of backups in one response to a paged request.
	listPage = 256
)

// Listing has the headers of the backups in a store.
type Listing struct {
	Headers    []archive.BackupHeader // oldest first
	Unreadable []UnreadableBackup
}

// UnreadableBackup is a backup that is corrupt, or encrypted with a key that this reader does not
// have.
type UnreadableBackup struct {
	Name metadata.ObjectName
	Err  error
}

// ScanHeaders reads the header of every backup in the store. It also tries the names in known,
// because recently written objects may be missing from a store's listing. It is too slow for
// interactive requests; see History.
func ScanHeaders(ctx context.Context, store objstore.Store, known ...metadata.ObjectName) (Listing, error) {
	names := slices.Clone(known)
	if err := WalkObjects(ctx, store, archive.BackupsPrefix, func(k archive.ObjectKey, _ int64) error {
		names = append(names, k.Name)
		return nil
	}); err != nil {
		return Listing{}, err
	}
	slices.SortFunc(names, compareNames)
	return readListing(ctx, store, slices.Compact(names))
}

func compareNames(a, b metadata.ObjectName) int {
	return cmp.Or(a.Compare(b.ArchiveVersion), cmp.Compare(a.Random, b.Random))
}

// headerResult is a backup's header, or the error that explains why the backup is lost.
type headerResult struct {
	head archive.BackupHeader
	err  error
}

func readHeaders(ctx context.Context, store objstore.Store, names []metadata.ObjectName) ([]headerResult, error) {
	results := make([]headerResult, len(names))
	if err := tasks.RunParallelUntilError(headerReaders, len(names), func(i int) error {
		results[i].head, results[i].err = ReadHeader(ctx, store, names[i])
		return ignoreLostObject(results[i].err)
	}); err != nil {
		return nil, err
	}
	return results, nil
}

func readListing(ctx context.Context, store objstore.Store, names []metadata.ObjectName) (Listing, error) {
	results, err := readHeaders(ctx, store, names)
	if err != nil {
		return Listing{}, err
	}
	return listingOf(names, func(i int) headerResult { return results[i] }), nil
}

func listingOf(names []metadata.ObjectName, result func(i int) headerResult) (l Listing) {
	for i, name := range names {
		if r := result(i); r.err == nil {
			l.Headers = append(l.Headers, r.head)
		} else if !errors.Is(r.err, objstore.ErrNotFound) {
			l.Unreadable = append(l.Unreadable, UnreadableBackup{name, r.err})
		}
	}
	slices.SortFunc(l.Headers, archive.CompareBackups)
	return l
}

// WalkObjects calls the function each with the key and size of every data object, catalog and
// backup below dir, in any order.
func WalkObjects(ctx context.Context, store objstore.Store, dir string, each func(archive.ObjectKey, int64) error) error {
	return store.List(ctx, dir, func(o objstore.Object) error {
		if k, ok := archive.ParseObjectKey(o.Name); ok {
			return each(k, o.Size)
		}
		return nil
	})
}

// ReadHeader reads only the header of a backup.
func ReadHeader(ctx context.Context, store objstore.Store, name metadata.ObjectName) (archive.BackupHeader, error) {
	head := make([]byte, archive.BackupHeaderBytes)
	if err := store.GetRange(ctx, archive.BackupKey(name), 0, head); err != nil {
		return archive.BackupHeader{}, err
	}
	return archive.DecodeBackupHeader(name, head)
}

// Read reads a backup's object: its header, its metadata image and its partitions' offsets.
func Read(ctx context.Context, store objstore.Store, name metadata.ObjectName) (*archive.Backup, error) {
	object, err := store.Get(ctx, archive.BackupKey(name))
	if err != nil {
		return nil, err
	}
	return archive.DecodeBackup(name, object)
}

// IsPermanentlyUnreadable reports whether an error means that an object is missing, corrupt, in
// cold storage or cannot be decrypted, so that retrying does not help.
func IsPermanentlyUnreadable(err error) bool {
	return errors.As(err, new(*archive.CorruptionError)) || errors.Is(err, objstore.ErrNotFound) ||
		errors.Is(err, objstore.ErrCorrupt) || errors.Is(err, objstore.ErrColdStorage) ||
		errors.Is(err, objstore.ErrNoEncryptionKey) || errors.Is(err, objstore.ErrWrongEncryptionKey)
}

func ignoreLostObject(err error) error {
	if IsPermanentlyUnreadable(err) {
		return nil
	}
	return err
}

// ForEachParallel calls do for the numbers 0 to n-1, several at a time. It stops at the first error.
func ForEachParallel(n int, do func(i int) error) error {
	return tasks.RunParallelUntilError(parallel, n, do)
}

// List returns the backups in a store, oldest first, followed by those that cannot be read.
func List(ctx context.Context, store objstore.Store) ([]kctlmsg.Backup, error) {
	a, err := ListPage(ctx, store, kctlmsg.ListBackupsRequest{})
	return a.Backups, err
}

// ListPage handles a request for the list of backups.
func ListPage(ctx context.Context, store objstore.Store, q kctlmsg.ListBackupsRequest) (a kctlmsg.BackupList, err error) {
	h, l := NewHistory(store), Listing{}
	lineage, err := h.OwnerLineage(ctx)
	if err != nil {
		return a, err
	}
	switch {
	case q.Newest:
		var w HeaderWindow
		w, err = h.Search(ctx, 0, func(w HeaderWindow) (bool, error) { return len(w.Headers)+len(w.Unreadable) >= listPage/2, nil })
		l = w.Listing
		if !w.HasOldest {
			a.Next = archive.BackupsPrefix
		}
	case q.Paged:
		var page namePage
		if page, err = h.pageAfter(ctx, q.Next); err != nil {
			return a, err
		}
		names := page.names[:min(len(page.names), listPage)]
		if !page.last || len(names) < len(page.names) {
			a.Next = keyAfter(numberOf(names[len(names)-1]))
		}
		l, err = readListing(ctx, store, names)
	default:
		l, err = ScanHeaders(ctx, store)
	}
	a.Backups = l.describe(lineage)
	return a, err
}

func (l Listing) describe(lineage archive.GenerationLineage) []kctlmsg.Backup {
	list := make([]kctlmsg.Backup, 0, len(l.Headers))
	for _, h := range l.Headers {
		p := HeaderToMessage(h)
		p.Abandoned = lineage.ExcludesBackup(h)
		list = append(list, p)
	}
	for _, u := range l.Unreadable {
		list = append(list, kctlmsg.Backup{Name: archive.FormatObjectName(u.Name), Error: u.Err.Error()})
	}
	return list
}

// HeaderToMessage converts a backup's header into the form that kctl and the console show.
func HeaderToMessage(h archive.BackupHeader) kctlmsg.Backup {
	p := kctlmsg.Backup{
		Name: archive.FormatObjectName(h.Name), TimeMs: h.TimeMillis, ExpiresMs: h.ExpiresMillis, ClusterID: h.Cluster.String(),
		Generation: int64(h.Name.Generation), Topics: int(h.Topics), Partitions: int(h.Partitions), Bytes: h.Bytes,
		Partial: h.Partial,
	}
	switch {
	case h.Deletion:
		p.Lagging = []kctlmsg.Note{{
			Text: "this backup was created automatically when a topic was deleted, and contains only the data that " +
				"had been uploaded by then",
		}}
	case h.Interim:
		p.ExpiresMs = p.TimeMs // the next backup replaces it
		p.Lagging = []kctlmsg.Note{{Text: "this is not a full backup; it only records the data that had already been uploaded"}}
	case h.Lagging > 0:
		p.Lagging = []kctlmsg.Note{{Text: fmt.Sprintf("partitions that are missing their newest records: %d", h.Lagging)}}
	case h.Partial:
		p.Lagging = []kctlmsg.Note{{
			Text: "either this backup depends on objects that were lost, or it may contain incomplete transactions " +
				"because transactions ended while the backup was being taken",
		}}
	}
	return p
}

// ParseBackupName parses the name of a backup that a user has typed. Its error is an
// *archive.NotFoundError.
func ParseBackupName(text string) (metadata.ObjectName, error) {
	name, ok := archive.ParseObjectName(text)
	if !ok {
		return name, BackupNotFoundError(text)
	}
	return name, nil
}

// BackupNotFoundError returns the *archive.NotFoundError for a backup that does not exist.
func BackupNotFoundError(name string) error {
	return archive.NotFoundf("backup %q not found in the object store; run kctl backup list to see the names", name)
}
