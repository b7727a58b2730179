// Package gc implements garbage collection for the object store. A Collector runs on the
// controller, and deletes expired backups, and the data objects and catalogs that nothing needs. No
// other code deletes them. archive.PlanGC and archive.GCLiveSet decide what is garbage.
package gc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrRestoreInProgress stops garbage collection during a restore, because the restore may read any
// backup.
var ErrRestoreInProgress error = &archive.RejectedError{
	Reason: "nothing is deleted from the object store while a restore is in progress",
}

// Options configures a Collector.
type Options struct {
	Store objstore.Store
	// Image returns a metadata image with all changes committed before the call. It fails if this
	// broker is no longer the controller.
	Image func(context.Context) (*metadata.Image, error)
	// WriteInterim writes an interim backup, a partial backup of what is uploaded so far (see
	// archive.BackupHeader). It first waits for any backup that is being written.
	WriteInterim func(context.Context) error
	// Protected returns those of the store's backups that must stay even if they have expired.
	Protected func(*metadata.Image, []archive.BackupHeader) map[metadata.ObjectName]bool
	Wall      func() time.Time // the clock that dates backups
	Now       func() time.Time // the clock by which they expire
	Interval  time.Duration    // the time between two garbage collections
	OnDeleted func(objects int)
}

// Collector collects garbage for one controller in one Raft term.
//
// No replica can repair a wrong deletion, so the Collector keeps whatever it cannot read or
// confirm. Expired backups are deleted before their data objects and catalogs, so an interrupted
// collection leaves no backup with missing objects. A store's listing may be stale, so the
// Collector also remembers the backups that it has seen or that this controller has written. Before
// each batch of deletions it checks again that this broker is the controller, that the cluster owns
// the store, and that no restore is in progress. Collect must not be called concurrently.
type Collector struct {
	o Options
	// removing is a lock that is held from listing the backups until some of them are deleted.
	// Otherwise garbage collection and an operator could each delete one of the last two complete
	// backups.
	removing tasks.Semaphore
	// clean maps each partition in which the last garbage collection found nothing to delete to a hash
	// of its old objects and needed catalogs. While that hash stays the same, the partition's catalogs
	// need not be read again.
	clean map[metadata.PartitionID]uint64
	mu    struct {
		sync.Mutex
		known       map[metadata.ObjectName]bool // backups that were written or seen, and not deleted
		unconfirmed []unconfirmedBackup          // oldest first
		// heads has the headers of the backups that scans have found. A header never changes.
		heads map[metadata.ObjectName]archive.BackupHeader
	}
}

// unconfirmedBackup is the metadata image of a backup whose PUT has failed but may still take
// effect.
type unconfirmedBackup struct {
	image *metadata.Image
	until time.Time
}

// New returns a Collector.
func New(o Options) *Collector {
	s := &Collector{o: o, removing: make(tasks.Semaphore, 1)}
	s.mu.known, s.mu.heads = map[metadata.ObjectName]bool{}, map[metadata.ObjectName]archive.BackupHeader{}
	return s
}

// RecordBackup records that a backup is in the store. Garbage collection then looks for that backup
// even if it is missing from the store's listing.
func (s *Collector) RecordBackup(name metadata.ObjectName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.known[name] = true
}

// RecordUnconfirmedBackup records a backup whose PUT has failed. The PUT may still take effect, so
// the objects that the backup needs are kept for Options.Interval.
func (s *Collector) RecordUnconfirmedBackup(p *archive.Backup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.known[p.Name] = true
	s.mu.unconfirmed = append(s.mu.unconfirmed, unconfirmedBackup{p.Image, s.o.Wall().Add(s.o.Interval)})
}

// addUnconfirmed keeps the objects of backups whose PUT may still take effect. For each ownership
// generation it adds only the oldest backup's metadata, which also protects the objects of the
// later backups.
func (s *Collector) addUnconfirmed(needed *archive.GCLiveSet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.o.Now()
	s.mu.unconfirmed = slices.DeleteFunc(s.mu.unconfirmed, func(d unconfirmedBackup) bool { return !now.Before(d.until) })
	var generation uint32
	for _, d := range s.mu.unconfirmed {
		if g := metadata.ArchiveVersionOf(d.image).Generation; g != generation {
			generation = g
			needed.KeepMetadataImage(d.image)
		}
	}
}

// Collect runs one garbage collection.
func (s *Collector) Collect(ctx context.Context) error {
	im, err := s.checkMayDelete(ctx, 0)
	if err != nil {
		return err
	}
	generation := metadata.ArchiveVersionOf(im).Generation
	// Garbage collection continues even if the interim backup cannot be written: the store may be
	// full, and then it needs the deletions most.
	used, interimErr := s.renewInterim(ctx, generation)
	if !used {
		return interimErr
	}
	needed := archive.NewGCLiveSet(im)
	s.addUnconfirmed(needed)
	if err := s.deleteExpiredBackups(ctx, generation, needed); err != nil {
		return errors.Join(interimErr, err)
	}
	old, encrypted := map[metadata.PartitionID][]archive.ObjectKey{}, map[archive.ObjectKey]bool{}
	if err := s.o.Store.List(ctx, archive.TopicsPrefix, func(o objstore.Object) error {
		if k, ok := archive.ParseObjectKey(o.Name); ok && !needed.IsRecent(k) {
			old[k.Partition], encrypted[k] = append(old[k.Partition], k), o.Encrypted
		}
		return nil
	}); err != nil {
		return err
	}
	garbage, readErr := s.findGarbage(ctx, needed, old)
	listed := make([]objstore.Object, len(garbage))
	for i, k := range garbage { // if both an encrypted and a plain form exist, the next run finds the other
		listed[i] = objstore.Object{Name: k.String(), Encrypted: encrypted[k]}
	}
	if err := remove(ctx, s, generation, listed, s.o.Store.DeleteListed); err != nil {
		return err
	}
	return errors.Join(interimErr, readErr)
}

// checkMayDelete returns the current metadata image, and an error unless objects may be deleted
// now. generation is the ownership generation in which the deletion was planned, or 0 to accept
// any.
func (s *Collector) checkMayDelete(ctx context.Context, generation uint32) (*metadata.Image, error) {
	im, err := s.o.Image(ctx)
	if err != nil {
		return nil, err
	}
	if metadata.RestoreOf(im).InProgress() {
		return nil, ErrRestoreInProgress
	}
	if generation != 0 && metadata.ArchiveVersionOf(im).Generation != generation {
		return nil, archive.Rejectedf("the ownership of the object store changed during garbage collection")
	}
	return im, storereader.CheckOwner(ctx, s.o.Store, im)
}

// renewInterim writes an interim backup, a partial backup of what is uploaded so far, if
// archive.NeedsInterimBackup reports that garbage collection needs one. In a store without any data
// it writes nothing, and returns false.
func (s *Collector) renewInterim(ctx context.Context, generation uint32) (used bool, err error) {
	l, err := s.ScanBackups(ctx)
	if err != nil {
		return false, err
	}
	if len(l.Headers)+len(l.Unreadable) == 0 {
		if used, err := backupstore.HasData(ctx, s.o.Store, archive.TopicsPrefix); !used {
			return false, err
		}
	}
	if archive.NeedsInterimBackup(generation, l.Headers, s.o.Wall().UnixMilli(), s.o.Interval.Milliseconds()) {
		err = s.o.WriteInterim(ctx)
	}
	return true, err
}

// deleteExpiredBackups deletes the backups that have expired, and adds to needed the objects of the
// backups that stay.
func (s *Collector) deleteExpiredBackups(ctx context.Context, generation uint32, needed *archive.GCLiveSet) error {
	if err := s.removing.Acquire(ctx); err != nil {
		return err
	}
	defer s.removing.Release()
	l, err := s.ScanBackups(ctx)
	if err != nil {
		return err
	} else if len(l.Unreadable) > 0 {
		return errUnreadableBackup(l.Unreadable[0].Name, l.Unreadable[0].Err)
	}
	im, err := s.checkMayDelete(ctx, generation)
	if err != nil {
		return err
	}
	plan, err := archive.PlanGC(im, l.Headers, s.o.Now().UnixMilli(), s.o.Protected(im, l.Headers))
	if err != nil {
		return fmt.Errorf("cannot determine which objects are safe to delete: %w", err)
	}
	for i, name := range slices.Concat(plan.Horizons, plan.Roots) {
		switch p, err := backupstore.Read(ctx, s.o.Store, name); {
		case err != nil:
			s.forgetHeaders(name)
			return errUnreadableBackup(name, err)
		case i < len(plan.Horizons):
			needed.KeepBackupAndLaterUploads(p)
		default:
			needed.KeepBackup(p)
		}
	}
	s.forgetHeaders(plan.Expired...)
	var keys []string
	for _, name := range plan.Expired {
		keys = append(keys, archive.BackupKey(name))
	}
	return remove(ctx, s, generation, keys, s.o.Store.Delete)
}

func errUnreadableBackup(name metadata.ObjectName, err error) error {
	return fmt.Errorf("cannot read backup %s: %w; garbage collection resumes when that backup is readable or is "+
		"deleted", archive.FormatObjectName(name), err)
}

// findGarbage returns the keys of those objects in old that no needed catalog lists. It skips a
// partition if one of its needed catalogs is missing or corrupt, and then returns an error along
// with the other partitions' keys.
func (s *Collector) findGarbage(
	ctx context.Context, needed *archive.GCLiveSet, old map[metadata.PartitionID][]archive.ObjectKey,
) (keys []archive.ObjectKey, err error) {
	ids := slices.SortedFunc(maps.Keys(old), metadata.PartitionID.Compare)
	found, errs, digests := make([][]archive.ObjectKey, len(ids)), make([]error, len(ids)), make([]uint64, len(ids))
	if err := backupstore.ForEachParallel(len(ids), func(i int) error {
		p := storereader.PartitionReader{Store: s.o.Store, ID: ids[i]}
		if digests[i] = digest(needed.Catalogs(p.ID), old[p.ID]); digests[i] == s.clean[p.ID] {
			return nil
		}
		found[i], errs[i] = needed.DeletableObjects(p.ID, old[p.ID], func(name metadata.ObjectName) (*archive.Catalog, error) {
			return p.ReadCatalog(ctx, name)
		})
		if backupstore.IsPermanentlyUnreadable(errs[i]) {
			return nil
		}
		return errs[i]
	}); err != nil {
		return nil, err
	}
	s.clean = map[metadata.PartitionID]uint64{}
	for i, id := range ids {
		if errs[i] != nil && err == nil {
			err = fmt.Errorf("skipped the objects under %s, because a backup or the cluster depends on an "+
				"unreadable object: %w; run kctl backup verify to find the affected backup",
				archive.PartitionPrefix(id), errs[i])
		}
		if errs[i] == nil && len(found[i]) == 0 {
			s.clean[id] = digests[i]
		}
		keys = append(keys, found[i]...)
	}
	return keys, err
}

// digest hashes the names of a partition's catalogs and objects, regardless of their order. A
// collision is harmless: it only leaves some garbage undeleted.
func digest(catalogs []metadata.ObjectName, old []archive.ObjectKey) uint64 {
	sum := uint64(1)
	for _, name := range catalogs {
		sum += 3 * name.Random
	}
	for _, k := range old {
		sum += k.Name.Random + 1
	}
	return sum
}

// remove deletes objects in batches, and calls checkMayDelete before each batch.
func remove[T any](ctx context.Context, s *Collector, generation uint32, keys []T, do func(context.Context, ...T) error,
) error {
	for batch := range slices.Chunk(keys, objstore.MaxDeleteBatchSize) {
		if _, err := s.checkMayDelete(ctx, generation); err != nil {
			return err
		}
		if err := do(ctx, batch...); err != nil {
			return err
		}
		s.o.OnDeleted(len(batch))
	}
	return nil
}

// DeleteBackup removes one backup, even an unreadable one. The next garbage collection removes the
// objects that only this backup needed. A dry run adds a note for each deleted topic in it.
func (s *Collector) DeleteBackup(ctx context.Context, q kctlmsg.DeleteBackupRequest) (kctlmsg.Backup, error) {
	name, err := backupstore.ParseBackupName(q.Backup)
	if err != nil {
		return kctlmsg.Backup{}, err
	}
	if err := s.removing.Acquire(ctx); err != nil {
		return kctlmsg.Backup{}, err
	}
	defer s.removing.Release()
	h, err := backupstore.ReadHeader(ctx, s.o.Store, name)
	p := backupstore.HeaderToMessage(h)
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return kctlmsg.Backup{}, backupstore.BackupNotFoundError(q.Backup)
	case backupstore.IsPermanentlyUnreadable(err):
		p = kctlmsg.Backup{Name: q.Backup, Error: err.Error()}
	case err != nil:
		return kctlmsg.Backup{}, err
	}
	if q.DryRun {
		im, err := s.checkMayDelete(ctx, 0)
		if err == nil {
			p.Lagging = append(p.Lagging, s.deletedTopicsIn(ctx, name, im)...)
		}
		return p, err
	}
	defer s.forgetHeaders(name)
	return p, remove(ctx, s, 0, []string{archive.BackupKey(name)}, s.o.Store.Delete)
}

func (s *Collector) deletedTopicsIn(ctx context.Context, name metadata.ObjectName, im *metadata.Image,
) (notes []kctlmsg.Note) {
	p, err := backupstore.Read(ctx, s.o.Store, name)
	if err != nil {
		return nil // an unreadable backup can be deleted too
	}
	for id := range p.ArchivePointers() {
		t, _ := p.Image.TopicByID(id.Topic)
		if _, exists := im.TopicByID(t.ID); !exists {
			notes = append(notes, kctlmsg.Note{
				Topic: t.Name, Text: "this backup contains the deleted topic " + t.Name + "; deleting the backup " +
					"also deletes that topic's data, unless another backup contains the data too",
			})
		}
	}
	return slices.Compact(notes)
}
