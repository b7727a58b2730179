package repair

import (
	"context"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// The owner object is the oldest object, so a bucket lifecycle rule deletes it first. It is
// rewritten only if the store's content shows that the store belongs to this cluster: it has a
// backup or a current catalog of this generation, and nothing of a later one. An empty store could
// also be a directory that is not mounted, so only the operator can claim it.

var errStoreEmptied = archive.Rejectedf(
	"the object store has no recorded owner, and contains none of this cluster's current objects")

// checkOwner returns an error unless the store is this cluster's. It writes a lost owner object
// again.
func (p *pass) checkOwner(ctx context.Context, l backupstore.Listing) error {
	owner, cause := storereader.ReadOwner(ctx, p.o.Store)
	switch {
	case cause != nil && !storereader.IsMissingOrCorrupt(cause):
		return cause
	case cause == nil && owner == archive.ExpectedStoreOwner(p.im):
		return nil
	case cause == nil && owner != archive.StoreOwner{}:
		return storereader.CheckOwner(ctx, p.o.Store, p.im)
	}
	if err := p.verifyOwnership(ctx, l); err != nil {
		return err
	}
	var err error
	if cause == nil {
		err = backupstore.CompareAndSwapOwner(ctx, p.o.Store, archive.StoreOwner{}, archive.ExpectedStoreOwner(p.im))
	} else { // no other cluster can claim a store whose owner object is corrupt
		err = p.o.Store.Put(ctx, archive.OwnerKey, objstore.BytesBody(archive.ExpectedStoreOwner(p.im).Encode()))
	}
	if err == nil {
		p.o.OnRepaired(1)
		p.o.Logger.Warn("rewrote the object that identifies the object store's owner; it was missing or corrupt")
		p.q.depth = max(p.q.depth, CheckDepthListAndSample)
	}
	return err
}

func (p *pass) verifyOwnership(ctx context.Context, l backupstore.Listing) error {
	im, err := p.o.Image(ctx) // at least as new as the list of backups
	if err != nil {
		return err
	}
	now := metadata.ArchiveVersionOf(im)
	foreign := archive.Rejectedf("the object store has no recorded owner, and contains objects written by " +
		"another cluster, or by this cluster before its metadata was rolled back")
	if slices.ContainsFunc(l.Headers, func(h archive.BackupHeader) bool {
		return h.Name.Compare(now) > 0 || h.Name.Generation == now.Generation && h.Cluster != im.ClusterID()
	}) {
		return foreign
	}
	ours := slices.ContainsFunc(l.Headers, func(h archive.BackupHeader) bool { return h.Name.Generation == now.Generation })
	if err := backupstore.WalkObjects(ctx, p.o.Store, archive.TopicsPrefix, func(k archive.ObjectKey, _ int64) error {
		if k.Name.Generation > now.Generation {
			return foreign
		}
		current := metadata.ArchivesOf(im).Pointer(k.Partition.Topic, k.Partition.Partition).Catalog
		ours = ours || k.Name == current && current.Generation == now.Generation
		return nil
	}); err != nil || ours {
		return err
	}
	return errStoreEmptied
}
