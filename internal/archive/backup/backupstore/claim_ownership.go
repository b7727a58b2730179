package backupstore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ClaimEmptyStore makes a cluster the first owner of an object store, in generation 1. It rejects a
// store that already has Karst's data. It may be repeated as long as nothing was uploaded.
func ClaimEmptyStore(ctx context.Context, store objstore.Store, cluster uuid.UUID) error {
	first := archive.StoreOwner{Cluster: cluster, Generation: 1}
	owner, err := storereader.ReadOwner(ctx, store)
	if err != nil {
		return err
	} else if owner != (archive.StoreOwner{}) && owner.Cluster != cluster {
		return storereader.ForeignOwnerError(owner, metadata.EmptyImage())
	}
	used := owner.Generation > first.Generation
	for _, dir := range []string{archive.BackupsPrefix, archive.TopicsPrefix} {
		if !used {
			if used, err = HasData(ctx, store, dir); err != nil {
				return err
			}
		}
	}
	switch {
	case used && owner.Cluster == cluster:
		return archive.Rejectedf("the data in the object store is newer than this cluster's metadata. If this " +
			"cluster replaces a lost cluster, run kctl backup restore --take-over. If this cluster was recovered " +
			"from a copy of its disks, use kctl store claim")
	case used:
		return errOwnerless
	}
	return CompareAndSwapOwner(ctx, store, archive.StoreOwner{}, first)
}

var errOwnerless = archive.Rejectedf(
	"the object store has no recorded owner, but contains data that may belong to another cluster; configure an " +
		"empty prefix for this cluster")

// OwnershipClaimPlan describes what a cluster must do to become the owner of its object store
// again.
type OwnershipClaimPlan struct {
	Held           bool // the cluster owns the store already, so nothing is to be done
	Previous, Next archive.StoreOwner
	Origin         archive.GenerationOrigin
	Adopt          []metadata.ImportedArchivePointer
	Notes          []kctlmsg.Note
}

// PlanOwnershipClaim plans how a cluster becomes the owner of its object store again.
//
// A cluster releases the ownership when its metadata is recovered from an older copy. Its archive
// pointers may then be out of date: the catalogs that they reference may be deleted, and newer ones
// may list the only copy of tiered records. So the pointers in im cannot simply be kept.
// PlanOwnershipClaim lists the whole store, and finds each partition's newest catalog whose data
// objects all exist. It changes nothing. It rejects a store from which the records of a tiered
// topic are missing.
//
// It also rejects a store that belongs to another cluster, unless this cluster has owned it before
// and takeBack is set. The other cluster's uploads are never adopted, because they have different
// records at the same offsets.
func PlanOwnershipClaim(ctx context.Context, store objstore.Store, im *metadata.Image, takeBack bool) (OwnershipClaimPlan, error) {
	claim := metadata.ArchivesOf(im).Ownership()
	owner, err := storereader.ReadOwner(ctx, store)
	foreign := owner != archive.StoreOwner{} && owner.Cluster != im.ClusterID()
	// A cluster that was given the old cluster's id takes over the store under that same id.
	takenOver := foreign || takeBack && claim.State == metadata.OwnershipHeld && owner.Generation > claim.Generation
	switch {
	case err != nil:
		return OwnershipClaimPlan{}, err
	case foreign && (!takeBack || claim.State == metadata.OwnershipNone):
		return OwnershipClaimPlan{}, storereader.ForeignOwnerError(owner, im)
	}
	s := storeInventory{
		store: store, im: im, generation: max(claim.Generation, owner.Generation), others: map[uint32]bool{},
	}
	if takeBack && (takenOver || claim.State == metadata.OwnershipPending) {
		s.onlyUpTo = lastOwnGeneration(im)
	}
	if err := s.readBackupHeaders(ctx, owner); err != nil {
		return OwnershipClaimPlan{}, err
	}
	if claim.State == metadata.OwnershipHeld && owner == archive.ExpectedStoreOwner(im) && !s.ahead {
		return OwnershipClaimPlan{Held: true, Next: owner}, nil
	}
	if err := s.listObjects(ctx); err != nil {
		return OwnershipClaimPlan{}, err
	}
	if claim.State == metadata.OwnershipNone && owner == (archive.StoreOwner{}) && len(s.sizes) > 0 {
		return OwnershipClaimPlan{}, errOwnerless
	}
	if s.hasNoneOfStoredTopics(claim) {
		return OwnershipClaimPlan{}, archive.Rejectedf("none of the topics in the object store exist in this cluster, so new " +
			"backups would replace the backups of those topics; either restore the topics with kctl backup restore " +
			"--take-over, or configure a different prefix for this cluster")
	}
	plan := OwnershipClaimPlan{Previous: owner, Next: archive.StoreOwner{Cluster: im.ClusterID(), Generation: s.generation + 1}}
	parent := lastOwnGeneration(im)
	if s.newest != nil {
		parent = max(parent, s.newest.Name.Generation)
	}
	plan.Origin = archive.OriginFromParentGeneration(plan.Next.Generation, parent)
	if takenOver {
		plan.Notes = append(plan.Notes, kctlmsg.Note{Text: fmt.Sprintf("cluster %s loses ownership of the object "+
			"store: its uploads and backups stop, and its tiered records are deleted when its backups expire", owner.Cluster)})
	}
	return plan, s.planPointerChanges(ctx, &plan)
}

// lastOwnGeneration returns the last generation in which the cluster has written to its store.
func lastOwnGeneration(im *metadata.Image) uint32 {
	archives, generation := metadata.ArchivesOf(im), uint32(1)
	if archives.Ownership().State != metadata.OwnershipPending {
		return archives.Ownership().Generation
	}
	if r := metadata.RestoreOf(im); r != nil && r.Phase == metadata.RestorePhaseDone {
		generation = max(generation, r.Generation)
	}
	for _, p := range archives.Pointers() {
		generation = max(generation, p.Catalog.Generation)
	}
	return generation
}

// storeInventory is what PlanOwnershipClaim has found in the object store.
type storeInventory struct {
	store      objstore.Store
	im         *metadata.Image
	generation uint32          // the highest ownership generation in the metadata or the store
	newest     *archive.Backup // this cluster's newest backup; nil: there is none
	ahead      bool            // the newest backup is newer than the cluster's metadata
	// The generations in others belong to other clusters. So do those above onlyUpTo, unless
	// onlyUpTo is 0.
	others   map[uint32]bool
	onlyUpTo uint32
	sizes    map[archive.ObjectKey]int64
	catalogs map[metadata.PartitionID][]metadata.ObjectName
}

func (s *storeInventory) isOwn(name metadata.ObjectName) bool {
	return !s.others[name.Generation] && (s.onlyUpTo == 0 || name.Generation <= s.onlyUpTo)
}

// readBackupHeaders reads the headers from the store's newest backup back to this cluster's newest
// backup.
func (s *storeInventory) readBackupHeaders(ctx context.Context, owner archive.StoreOwner) error {
	own := func(h archive.BackupHeader) bool { return h.Cluster == s.im.ClusterID() && s.isOwn(h.Name) }
	l, err := NewHistory(s.store).Search(ctx, 0, func(w HeaderWindow) (bool, error) {
		return slices.ContainsFunc(w.Headers, own), nil
	})
	if err != nil {
		return err
	}
	var newest archive.BackupHeader
	for _, h := range l.Headers {
		s.generation = max(s.generation, h.Name.Generation)
		switch {
		case own(h):
			newest = h
		case owner == (archive.StoreOwner{}) && h.Name.Generation >= metadata.ArchiveVersionOf(s.im).Generation:
			return errOwnerless
		default:
			s.others[h.Name.Generation] = true
		}
	}
	for _, u := range l.Unreadable {
		if u.Name.Compare(newest.Name.ArchiveVersion) > 0 && s.isOwn(u.Name) {
			return fmt.Errorf("the newest backup cannot be read: %w", u.Err)
		}
	}
	if newest.Cluster.IsZero() {
		return nil
	}
	s.ahead = newest.Name.Compare(metadata.ArchiveVersionOf(s.im)) > 0
	s.newest, err = Read(ctx, s.store, newest.Name)
	return err
}

func (s *storeInventory) listObjects(ctx context.Context) error {
	s.sizes, s.catalogs = map[archive.ObjectKey]int64{}, map[metadata.PartitionID][]metadata.ObjectName{}
	return WalkObjects(ctx, s.store, archive.TopicsPrefix, func(k archive.ObjectKey, size int64) error {
		s.sizes[k], s.generation = size, max(s.generation, k.Name.Generation)
		if k.Kind == archive.KindCatalog {
			s.catalogs[k.Partition] = append(s.catalogs[k.Partition], k.Name)
		}
		return nil
	})
}

// hasNoneOfStoredTopics reports whether this is a new cluster that has none of the topics in the
// store, although the store identifies it as the owner. That happens if the cluster was started
// with a lost cluster's karst.cluster.id, or if a restore with --take-over was cancelled. The next
// restore overwrites the record of that cancellation in the metadata. But a completed takeover ends
// with a backup, so the store still shows it: the generation that the cluster has released has no
// backup.
func (s *storeInventory) hasNoneOfStoredTopics(claim metadata.StoreOwnership) (missing bool) {
	backedUp := s.newest != nil && s.newest.Name.Generation == claim.Generation
	isNew := claim.State == metadata.OwnershipNone || claim.State == metadata.OwnershipReleased && !backedUp
	if !isNew {
		return false
	}
	for id := range s.catalogs {
		t, ok := s.im.TopicByID(id.Topic)
		if ok && !metadata.IsKarstInternal(t.Name) {
			return false
		}
		missing = missing || !ok
	}
	return missing
}

// planPointerChanges adds to the plan the partitions whose archive pointer must change, and notes
// for the operator.
func (s *storeInventory) planPointerChanges(ctx context.Context, plan *OwnershipClaimPlan) error {
	var ids []metadata.PartitionID
	for t := range s.im.Topics() {
		for i := range t.Partitions {
			ids = append(ids, metadata.PartitionID{Topic: t.ID, Partition: int32(i)})
		}
	}
	found := make([]metadata.ArchivePointer, len(ids))
	if err := ForEachParallel(len(ids), func(i int) (err error) {
		found[i], err = s.newestIntactCatalog(ctx, ids[i])
		return err
	}); err != nil {
		return err
	}
	cleared, withMissingRecords, untiered := 0, 0, map[string]bool{}
	for i, id := range ids {
		have := metadata.ArchivesOf(s.im).Pointer(id.Topic, id.Partition)
		plan.Origin.RecordInheritedArchive(id, found[i])
		// If the store had another owner in between, every pointer is committed again. That owner's
		// catalogs are then older than the commit, so no later claim mistakes them for this
		// cluster's.
		if found[i].Catalog != have.Catalog || s.onlyUpTo != 0 && len(s.catalogs[id]) > 0 {
			plan.Adopt = append(plan.Adopt, metadata.ImportedArchivePointer{PartitionID: id, Pointer: found[i]})
		}
		if have.Exists() && !found[i].Exists() {
			cleared++
		} else if found[i] == have && have.Exists() { // a pointer that was read from the store has no Committed
			withMissingRecords++
		}
		if t, _ := s.im.TopicByID(id.Topic); s.mayHaveBeenTiered(t, have, found[i]) {
			untiered[t.Name] = true
		}
		delete(s.catalogs, id)
	}
	for _, name := range slices.Sorted(maps.Keys(untiered)) {
		plan.Notes = append(plan.Notes, kctlmsg.Note{Topic: name, Text: fmt.Sprintf("tiered storage is disabled for "+
			"topic %s in the recovered metadata, but may have been enabled later. If it was, set "+
			"remote.storage.enable=true on the topic before you claim the object store. Otherwise, records that "+
			"exist only in the object store will be lost", name)})
	}
	if cleared > 0 {
		plan.Notes = append(plan.Notes, kctlmsg.Note{
			Text: fmt.Sprintf("the backups of %d partitions are missing from the object store, and will be uploaded again",
				cleared),
		})
	}
	if withMissingRecords > 0 {
		plan.Notes = append(plan.Notes, kctlmsg.Note{Text: fmt.Sprintf("tiered records of %d partitions are missing "+
			"from the object store; records that are still on a broker's disk will be uploaded again, and kctl "+
			"doctor lists the records that are lost", withMissingRecords)})
	}
	plan.Notes = append(plan.Notes, s.notesOnMissingTopics()...)
	return nil
}

func isTiered(im *metadata.Image, topic string) bool {
	settings := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})
	return strings.EqualFold(settings["remote.storage.enable"], "true")
}

// mayHaveBeenTiered reports whether the store suggests that a topic's tiering setting was lost in a
// metadata rollback: a later backup shows the topic as tiered, or no backup explains its first
// upload.
func (s *storeInventory) mayHaveBeenTiered(t *metadata.Topic, have, found metadata.ArchivePointer) bool {
	switch {
	case !found.Exists() || isTiered(s.im, t.Name) || metadata.IsKarstInternal(t.Name):
		return false
	case s.ahead:
		return isTiered(s.newest.Image, t.Name)
	}
	return !have.Exists()
}

// newestIntactCatalog returns the pointer to a partition's newest catalog whose data objects all
// exist.
//
// The last pointer that is known to have been committed is in the metadata image or in the newest
// backup. Any catalog that was written later may have been committed too, and brokers may have
// deleted local segments because of it. So among those catalogs the one with the highest end offset
// wins, unless a newer one has a later leader epoch, as after a mirror's recovery. Earlier catalogs
// are garbage, and their deletion may be in progress.
func (s *storeInventory) newestIntactCatalog(ctx context.Context, id metadata.PartitionID) (metadata.ArchivePointer, error) {
	known := metadata.ArchivesOf(s.im).Pointer(id.Topic, id.Partition)
	if s.newest != nil && s.newest.ArchivePointer(id).Committed.Compare(known.Committed) > 0 {
		known = s.newest.ArchivePointer(id)
	}
	catalogs := map[metadata.ObjectName]int64{}
	for _, name := range s.catalogs[id] {
		if name == known.Catalog || name.Compare(known.Committed) >= 0 && s.isOwn(name) {
			catalogs[name] = s.sizes[archive.ObjectKey{Kind: archive.KindCatalog, Partition: id, Name: name}]
		}
	}
	var best metadata.ArchivePointer
	for v := range (storereader.PartitionReader{Store: s.store, ID: id}).CatalogsNewestFirst(ctx, catalogs) {
		if v.Err != nil {
			return best, v.Err
		}
		better := !best.Exists() || v.Pointer.End > best.End && v.Pointer.LastEpoch >= best.LastEpoch
		if better && s.hasAllDataObjects(id, v.Catalog) {
			best = v.Pointer
		}
	}
	t, _ := s.im.TopicByID(id.Topic)
	if known.Exists() && !best.Exists() && isTiered(s.im, t.Name) {
		if metadata.ArchivesOf(s.im).Ownership().State == metadata.OwnershipHeld && !s.ahead && s.onlyUpTo == 0 {
			return known, nil // the pointer is current; the integrity check repairs or reports the loss
		}
		return best, archive.Rejectedf("cannot find the tiered records of %s-%d: the object store is missing %s, or a "+
			"data object that it lists; recover the missing objects, or disable tiered storage for the topic to "+
			"continue without those records", t.Name, id.Partition, archive.CatalogKey(id, known.Catalog))
	}
	return best, nil
}

func (s *storeInventory) hasAllDataObjects(id metadata.PartitionID, c *archive.Catalog) bool {
	return !slices.ContainsFunc(c.DataObjects, func(p archive.DataObject) bool {
		return s.sizes[archive.ObjectKey{Kind: archive.KindDataObject, Partition: id, Name: p.Name}] != p.ObjectBytes()
	})
}

// notesOnMissingTopics returns a note for each topic of the newest backup that has partitions that
// this cluster does not have. planPointerChanges has left only such partitions in s.catalogs.
func (s *storeInventory) notesOnMissingTopics() (notes []kctlmsg.Note) {
	if s.newest == nil && len(s.catalogs) > 0 {
		return []kctlmsg.Note{{Text: fmt.Sprintf("the object store contains records of %s that this cluster does not "+
			"have. No backup includes these records, so they will be deleted; if you need them, copy their objects "+
			"elsewhere first",
			humanize.Count(len(s.catalogs), "partition"))}}
	}
	names := map[string]bool{}
	for id := range s.catalogs {
		if t, ok := s.newest.Image.TopicByID(id.Topic); ok {
			names[t.Name] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		notes = append(notes, kctlmsg.Note{Topic: name, Text: fmt.Sprintf(
			"backup %s contains partitions of %s that do not exist in this cluster; if you need them, restore the "+
				"topic before the backup expires",
			archive.FormatObjectName(s.newest.Name), name)})
	}
	return notes
}
