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

// repair has a partition's lost objects stored again: first the catalogs, which may show further
// losses, and then the pieces. It leaves in p.losses what is still lost.
func (p *partitionCheck) repair(ctx context.Context) error {
	rebuilt := map[metadata.ObjectName]bool{}
	for _, u := range p.refs {
		lost, exists := p.lostObjects[u.Catalog]
		// Looking for pieces that are back reads many indexes, so it waits for the next listing.
		again := p.q.depth > DepthSuspects && u.hasOwnPlaceholder(lost)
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

// hasOwnPlaceholder reports whether the pieces have a stand-in that was made for the use's catalog. Only
// that catalog's pointer has the figures by which the lost pieces are recognized.
func (u reference) hasOwnPlaceholder(dataObjects []archive.DataObject) bool {
	return slices.ContainsFunc(dataObjects, func(p archive.DataObject) bool {
		return p.IsPlaceholder() && p.Name.Stamp == u.Catalog.Stamp
	})
}

// rebuild stores a lost catalog again under its own name. If pieces are lost too, it does so only
// with placeholders. The cluster's catalog gets those, so that uploads go on and the other records are
// served, and is rebuilt again when the pieces are back. A backup's catalog is left to its restore.
func (p *partitionCheck) rebuild(ctx context.Context, u reference, placeholders bool) error {
	q := storereader.LostCatalog{ID: p.ID, Pointer: u.ArchivePointer, Compacted: p.o.Compacted(p.topicImage, p.topic)}
	origins := backupstore.NewHistory(p.o.Store).OriginOf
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
	// That may have taken long. Somebody may have brought the catalog back, or taken the store over.
	switch there, err := p.Catalog(ctx, u.Catalog); {
	case storereader.IsMissingOrCorrupt(err):
	case err != nil || !u.hasOwnPlaceholder(there.DataObjects):
		return err
	}
	if err := storereader.CheckOwner(ctx, p.o.Store, p.im); err != nil {
		return err
	}
	if err := p.o.Store.Put(ctx, p.catalogKey(u).String(), objstore.Bytes(object)); err != nil {
		return err
	}
	p.o.OnRepaired(1)
	p.o.Logger.Warn("rebuilt a partition's catalog (its list of objects), which was missing from the object store",
		"topic", p.topic, "partition", p.ID.Partition, "object", p.catalogKey(u).String())
	return nil
}

// reupload asks one replica after the other for the lost pieces. It then asks the leader to
// replace those of the cluster's archive that none has given.
func (p *partitionCheck) reupload(ctx context.Context, at *metadata.Partition) {
	settled := map[metadata.ObjectName]bool{} // pieces that are mended, or that all replicas were asked for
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

// requestRepair has a broker carry out m, and returns the pieces that it has not stored under their names.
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
