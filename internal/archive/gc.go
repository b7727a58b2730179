package archive

import (
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// Garbage collection is the only code that deletes data objects and catalogs. Reading the catalogs
// of all backups would take too long, so it relies on one backup per generation, called the
// horizon: the oldest backup that has not expired and was not made with --keep. Every later pointer
// of that generation lists only
//
//   - objects that the horizon's pointer for that partition lists, and
//   - objects of that generation whose stamp is at least that pointer's Committed,
//
// because the name of each uploaded object has the stamp of a metadata image that already contains
// the pointer that the upload replaces. Keeping these two sets of objects therefore protects the
// later backups, the cluster itself, and the uploads and backups in progress. Any other object can
// never be needed again, so its DELETE is harmless, however late the store executes it.
//
// A cluster adopts pointers from another generation only before it writes the first backup of its
// own generation. So any backup can be deleted at any time: the next one becomes the horizon.

// GCPlan lists the backups that a garbage collection deletes, and those that it must read to learn
// which objects are still needed.
type GCPlan struct {
	// Expired are the backups to delete. They must be gone from the store before any other object
	// is deleted.
	Expired []metadata.ObjectName
	// Horizons and Roots are the backups whose objects must be kept. Pass Horizons to
	// GCLiveSet.KeepBackupAndLaterUploads, which also protects all later uploads, and Roots to
	// GCLiveSet.KeepBackup. If one of these backups cannot be read, no archived object may be
	// deleted.
	Horizons, Roots []metadata.ObjectName
}

// maxDeletionRoots limits how many backups of deleted topics become roots, whose catalogs garbage
// collection reads one by one.
const maxDeletionRoots = 16

// PlanGC plans a garbage collection from the headers of all backups in a store. im is the
// controller's metadata image. It must show that the cluster owns the store, and must not be older
// than the list of backups. PlanGC fails if another cluster has written a backup in this
// generation, if a backup is newer than im, or if the generation has no backup that can be its
// horizon; see NeedsInterimBackup. The newest complete backup does not expire, nor do those in
// protected.
func PlanGC(im *metadata.Image, backups []BackupHeader, nowMillis int64, protected map[metadata.ObjectName]bool,
) (GCPlan, error) {
	backups = slices.SortedFunc(slices.Values(backups), CompareBackups)
	if err := checkBackups(im, backups); err != nil {
		return GCPlan{}, err
	}
	var plan GCPlan
	var horizon BackupHeader
	current := metadata.ArchiveVersionOf(im).Generation
	complete, _ := ChooseBackup(backups, 0, false)
	expires := plausibleExpiries(backups, nowMillis)
	for i, h := range backups {
		// Many backups may be protected, so the oldest of them becomes a horizon, instead of each
		// becoming a root.
		stale := !h.NeverExpires() && expires[i] <= nowMillis && (h == complete || !protected[h.Name])
		// A generation's first backup shows which data objects of earlier generations it has
		// adopted. If a catalog and the GenerationOrigin are both lost, nothing else distinguishes
		// those from abandoned objects.
		adopts := i > 0 && backups[i-1].Name.Generation != h.Name.Generation
		switch {
		case adopts && !stale && h.replacedBy(backups[i+1:]):
			plan.Roots = append(plan.Roots, h.Name)
		case h != complete && (stale || h.replacedBy(backups[i+1:])):
			plan.Expired = append(plan.Expired, h.Name)
		case h.NeverExpires() || stale:
			plan.Roots = append(plan.Roots, h.Name)
		case h.Deletion && h.Name.Generation == current && horizon.Name.Generation != current && len(plan.Roots) < maxDeletionRoots:
			// As a horizon, this backup would retain everything that the other topics upload until
			// it expires.
			plan.Roots = append(plan.Roots, h.Name)
		case h.Name.Generation != horizon.Name.Generation:
			horizon, plan.Horizons = h, append(plan.Horizons, h.Name)
		case h.Name.Compare(horizon.LastCommit) < 0:
			// A deposed controller may have written this backup. It may reference older catalogs
			// than the horizon does, which is the oldest backup that has not expired.
			plan.Roots = append(plan.Roots, h.Name)
		}
	}
	// Without a backup by the store's current owner, the objects of a backup in progress would be
	// unprotected.
	if horizon.Name.Generation != current {
		return GCPlan{}, errors.New("the object store has no recent backup from the cluster that now owns it")
	}
	return plan, nil
}

// plausibleExpiries returns when each of the sorted backups expires. Their order does not depend on
// clocks, so it reveals wrong dates. A backup that was dated by a slow clock stays as long as its
// predecessor. A backup dated in the future expires with its successor, because as a horizon it
// would retain all garbage until that date.
func plausibleExpiries(backups []BackupHeader, nowMillis int64) []int64 {
	const slackMillis = 60_000
	expires := make([]int64, len(backups))
	var last BackupHeader // the last backup with a plausible date
	var ahead []int       // the backups since last that are dated in the future
	for i, h := range backups {
		expires[i] = h.ExpiresMillis
		switch {
		case h.NeverExpires():
		case h.TimeMillis > nowMillis+slackMillis:
			ahead = append(ahead, i)
		case h.TimeMillis < last.TimeMillis-slackMillis:
			expires[i] = max(expires[i], last.ExpiresMillis)
		default:
			for _, j := range ahead {
				if backups[j].TimeMillis-nowMillis > nowMillis-h.ExpiresMillis { // otherwise h's date is the less plausible one
					expires[j] = min(expires[j], h.ExpiresMillis)
				}
			}
			last, ahead = h, nil
		}
	}
	return expires
}

func checkBackups(im *metadata.Image, backups []BackupHeader) error {
	now := metadata.ArchiveVersionOf(im)
	for _, h := range backups {
		switch {
		case h.Name.Generation == now.Generation && h.Cluster != im.ClusterID():
			return fmt.Errorf("backup object %s was written by cluster %s, which also uses this object store",
				BackupKey(h.Name), h.Cluster)
		case h.Name.Compare(now) > 0:
			return fmt.Errorf("backup object %s is newer than this cluster's metadata", BackupKey(h.Name))
		}
	}
	return nil
}

// replacedBy reports whether h is an interim backup that one of the later backups makes
// unnecessary. The last interim backup of a generation is never replaced, and expires like a
// regular backup, because it may have topics that the next generation does not have.
func (h BackupHeader) replacedBy(later []BackupHeader) bool {
	return h.Interim && slices.ContainsFunc(later, func(l BackupHeader) bool {
		return l.Name.Generation == h.Name.Generation && !l.NeverExpires() && !l.Deletion
	})
}

// NeedsInterimBackup reports whether garbage collection must first write an interim backup (see
// BackupHeader.Interim). That is the case unless the generation has a regular backup that is
// younger than maxAgeMillis and expires in the future.
func NeedsInterimBackup(generation uint32, backups []BackupHeader, nowMillis, maxAgeMillis int64) bool {
	return !slices.ContainsFunc(backups, func(h BackupHeader) bool {
		age := nowMillis - h.TimeMillis
		return h.Name.Generation == generation && h.IsRegular() && h.ExpiresMillis > nowMillis &&
			age >= 0 && age < maxAgeMillis
	})
}

// GCLiveSet is the set of data objects and catalogs that garbage collection must keep.
type GCLiveSet struct {
	generation uint32
	horizons   []*Backup
	catalogs   map[metadata.PartitionID][]metadata.ObjectName
}

// NewGCLiveSet returns the set of objects that the running cluster needs. im must be taken before
// the backups are listed, so that the objects of a backup that is too new for the list are
// protected too.
func NewGCLiveSet(im *metadata.Image) *GCLiveSet {
	n := &GCLiveSet{
		generation: metadata.ArchiveVersionOf(im).Generation, catalogs: map[metadata.PartitionID][]metadata.ObjectName{},
	}
	n.KeepMetadataImage(im)
	return n
}

// KeepMetadataImage keeps the objects that a metadata image needs, and all later uploads of the
// same owner. It is KeepBackupAndLaterUploads for metadata that is not part of a stored backup.
func (n *GCLiveSet) KeepMetadataImage(im *metadata.Image) {
	n.KeepBackupAndLaterUploads(&Backup{Name: NewObjectName(im, 0), Image: im})
}

// KeepBackupAndLaterUploads keeps the objects that a backup needs, and all that later uploads by
// the same owner of the store have added or will add.
func (n *GCLiveSet) KeepBackupAndLaterUploads(p *Backup) {
	n.horizons = append(n.horizons, p)
	n.KeepBackup(p)
}

// KeepBackup keeps only the catalogs that a backup references, and their data objects.
func (n *GCLiveSet) KeepBackup(p *Backup) {
	for id, pointer := range p.ArchivePointers() {
		if !slices.Contains(n.catalogs[id], pointer.Catalog) {
			n.catalogs[id] = append(n.catalogs[id], pointer.Catalog)
		}
	}
}

// IsRecent reports whether an object must be kept even if no known catalog lists it: it is a backup,
// or so new that a later catalog may list it.
func (n *GCLiveSet) IsRecent(k ObjectKey) bool {
	return k.Kind == KindBackup || k.Name.Generation > n.generation ||
		slices.ContainsFunc(n.horizons, func(h *Backup) bool {
			return k.Name.Generation == h.Name.Generation && k.Name.Compare(h.lowestNewStamp(k.Partition)) >= 0
		})
}

// lowestNewStamp returns the lowest stamp (ownership generation and Raft index) that an object can
// have if it is added to a partition's archive after the backup p. For a partition that exists in
// p, the backup's own stamp would be too high: an upload may have begun before the backup, and be
// committed after it.
func (p *Backup) lowestNewStamp(id metadata.PartitionID) metadata.ArchiveVersion {
	if t, ok := p.Image.TopicByID(id.Topic); ok && int(id.Partition) < len(t.Partitions) {
		return p.ArchivePointer(id).Committed
	}
	return p.Name.ArchiveVersion
}

// Catalogs returns the catalogs of a partition that must be kept, along with all their data
// objects. Do not modify the result.
func (n *GCLiveSet) Catalogs(id metadata.PartitionID) []metadata.ObjectName { return n.catalogs[id] }

// DeletableObjects returns those of the given objects of a partition that may be deleted. read
// loads a catalog. If it fails, DeletableObjects returns its error and no objects.
func (n *GCLiveSet) DeletableObjects(
	id metadata.PartitionID, objects []ObjectKey, read func(metadata.ObjectName) (*Catalog, error),
) ([]ObjectKey, error) {
	listed := map[ObjectKey]bool{}
	// A catalog that was rebuilt with placeholders may have omitted data objects that it could not
	// trust. They may be the last copy of their records.
	var untrustedUpTo metadata.ArchiveVersion
	for _, name := range n.catalogs[id] {
		c, err := read(name)
		if err != nil {
			return nil, err
		}
		listed[ObjectKey{KindCatalog, id, name}] = true
		for _, p := range c.DataObjects {
			listed[ObjectKey{KindDataObject, id, p.Name}] = true
			if p.IsPlaceholder() && p.Name.Compare(untrustedUpTo) > 0 {
				untrustedUpTo = p.Name.ArchiveVersion
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(objects), func(k ObjectKey) bool {
		return k.Partition != id || listed[k] || n.IsRecent(k) || k.Kind == KindDataObject && k.Name.Compare(untrustedUpTo) <= 0
	}), nil
}
