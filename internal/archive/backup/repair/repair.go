package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// repair has a partition's lost objects stored again: first the catalogs, which may reveal further
// losses, and then the data objects. It leaves the remaining losses in p.losses.
func (p *partitionCheck) repair(ctx context.Context) error {
	rebuilt := map[metadata.ObjectName]bool{}
	for _, u := range p.refs {
		lost, exists := p.lostObjects[u.Catalog]
		// Searching for data objects that have reappeared reads many indexes, so it is done only in
		// passes that list the store.
		again := p.q.depth > CheckDepthSuspectPartitions && u.hasOwnPlaceholder(lost)
		if (!exists || again) && !rebuilt[u.Catalog] {
			rebuilt[u.Catalog] = true
			p.recordFailure(p.rebuild(ctx, u, u.live() && !exists))
		}
	}
	if len(rebuilt) > 0 {
		if err := p.checkAgain(ctx); err != nil {
			return err
		}
	}
	if len(p.losses) == 0 {
		return nil
	}
	im, err := p.o.Image(ctx)
	if err != nil {
		return err
	}
	if t, ok := im.TopicByID(p.ID.Topic); ok && int(p.ID.Partition) < len(t.Partitions) {
		p.reupload(ctx, &t.Partitions[p.ID.Partition])
	}
	return p.checkAgain(ctx)
}

func (p *partitionCheck) recordFailure(err error) {
	if err != nil {
		p.failure = cmp.Or(p.failure, err)
		p.o.Logger.Warn("failed to re-upload an object that is missing from the object store",
			"topic", p.topic, "partition", p.ID.Partition, "err", err)
	}
}

// hasOwnPlaceholder reports whether dataObjects contains a placeholder that was created for u's
// catalog. Only that catalog's pointer has the sizes and timestamps by which the lost data objects
// can be recognized.
func (u reference) hasOwnPlaceholder(dataObjects []archive.DataObject) bool {
	return slices.ContainsFunc(dataObjects, func(p archive.DataObject) bool {
		return p.IsPlaceholder() && p.Name.ArchiveVersion == u.Catalog.ArchiveVersion
	})
}

// rebuild stores a lost catalog again under its original name. If data objects are lost too, it
// does so only if placeholders is set. The cluster's current catalog gets placeholders, so that
// uploads continue and the other records can be served, and is rebuilt again when the data objects
// reappear. A backup's catalog is instead rebuilt when the backup is restored.
func (p *partitionCheck) rebuild(ctx context.Context, u reference, placeholders bool) error {
	q := storereader.LostCatalog{ID: p.ID, Pointer: u.ArchivePointer, Compacted: p.o.Compacted(p.topicImage, p.topic)}
	origins := backupstore.NewHistory(p.o.Store).GenerationOrigin
	if !placeholders {
		preview := q
		preview.DataObjectsOnly = true
		s, err := storereader.RebuildCatalog(ctx, p.o.Store, origins, preview)
		if err != nil || slices.ContainsFunc(s.Holes, archive.DataObject.IsPlaceholder) {
			return err
		}
	}
	s, err := storereader.RebuildCatalog(ctx, p.o.Store, origins, q)
	if err != nil {
		return err
	}
	c := s.Catalog
	c.DataObjects = append(c.DataObjects, s.Holes...)
	slices.SortFunc(c.DataObjects, func(a, b archive.DataObject) int { return cmp.Compare(a.Start, b.Start) })
	object, _, err := c.Encode(p.ID, u.Catalog)
	if err != nil {
		return err
	}
	// The rebuild may have taken a long time. Meanwhile an operator may have recovered the catalog,
	// or another cluster may have taken over the store.
	switch there, err := p.ReadCatalog(ctx, u.Catalog); {
	case storereader.IsMissingOrCorrupt(err):
	case err != nil || !u.hasOwnPlaceholder(there.DataObjects):
		return err
	}
	if err := storereader.CheckOwner(ctx, p.o.Store, p.im); err != nil {
		return err
	}
	if err := p.o.Store.Put(ctx, p.catalogKey(u).String(), objstore.BytesBody(object)); err != nil {
		return err
	}
	p.o.OnRepaired(1)
	p.o.Logger.Warn("rebuilt a partition's catalog (its list of objects), which was missing from the object store",
		"topic", p.topic, "partition", p.ID.Partition, "object", p.catalogKey(u).String())
	return nil
}

// reupload asks the replicas, one after the other, to upload the lost data objects. It then asks
// the leader to replace those objects of the cluster's archive that no replica could upload.
func (p *partitionCheck) reupload(ctx context.Context, at *metadata.Partition) {
	settled := map[metadata.ObjectName]bool{} // objects that are repaired, or were requested from all replicas
	for _, u := range p.refs {
		var left []metadata.ObjectName
		for _, obj := range p.lostObjects[u.Catalog] {
			if !settled[obj.Name] {
				settled[obj.Name], left = true, append(left, obj.Name)
			}
		}
		for _, replica := range at.Replicas {
			left = p.requestRepair(ctx, replica, archive.RepairRequest{Catalog: p.catalogKey(u), DataObjects: left})
		}
		if u.live() && at.Leader != metadata.NoBroker {
			p.requestRepair(ctx, at.Leader, archive.RepairRequest{Catalog: p.catalogKey(u), DataObjects: left, Replace: true})
		}
	}
}

// requestRepair sends m to a broker, and returns the data objects that the broker has not stored
// under their original names.
func (p *partitionCheck) requestRepair(ctx context.Context, to metadata.BrokerID, m archive.RepairRequest) (left []metadata.ObjectName) {
	if len(m.DataObjects) == 0 {
		return nil
	}
	names, err := p.o.Repair(ctx, to, m)
	if err != nil {
		p.recordFailure(fmt.Errorf("broker %d: %w", to, err))
	}
	if len(names) == 0 {
		return m.DataObjects
	}
	p.o.OnRepaired(len(names))
	p.o.Logger.Warn("re-uploaded records that were missing from the object store",
		"topic", p.topic, "partition", p.ID.Partition, "broker", to, "objects", len(names))
	repaired := map[metadata.ObjectName]bool{}
	for _, name := range names {
		repaired[name] = true
	}
	return slices.DeleteFunc(m.DataObjects, func(name metadata.ObjectName) bool { return repaired[name] })
}
