package metadata

import (
	"slices"

	"github.com/karstlog/karst/internal/util/radix"
	"github.com/karstlog/karst/internal/util/uuid"
)

func (im *Image) setStoreOwnership(c SetStoreOwnership) (Delta, error) {
	now := im.archives.ownership
	switch {
	case now != c.Previous:
		return Delta{}, preconditionf("stale ownership: the owner of the object store has changed (now generation %d)",
			now.Generation)
	case c.Next.State == OwnershipNone || c.Next.Generation < max(1, now.Generation):
		return Delta{}, preconditionf("object store ownership generation %d cannot follow generation %d",
			c.Next.Generation, now.Generation)
	case now.State == OwnershipReleased && c.Next.Generation == now.Generation:
		return Delta{}, preconditionf("object store ownership generation %d was abandoned", now.Generation)
	}
	im.putStoreOwnership(c.Next)
	d := Delta{}
	if !im.security.FeatureInUse(FeatureArchive) {
		d, _ = im.alterSecurity(AlterSecurity{}, FeatureArchive) // this command cannot fail
	}
	d.Ownership = true
	return d, nil
}

func (im *Image) releaseStoreOwnership() Delta {
	now := im.archives.ownership
	if now.State == OwnershipNone || now.State == OwnershipReleased {
		return Delta{}
	}
	im.putStoreOwnership(StoreOwnership{OwnershipReleased, now.Generation})
	d := Delta{Ownership: true}
	for t := range im.Topics() {
		next := &Topic{ID: t.ID, Name: t.Name, Partitions: slices.Clone(t.Partitions)}
		for i := range next.Partitions {
			next.Partitions[i].LeaderEpoch += EpochGapAfterIngest
			next.Partitions[i].PartitionEpoch++
		}
		d.Topics = append(d.Topics, TopicChange{t.ID, t.Name, t, next})
	}
	im.putTopics(d.Topics)
	return d
}

func (im *Image) putStoreOwnership(c StoreOwnership) {
	im.updateArchiveChecksum(im.archives.ownership.sum() ^ c.sum())
	im.archives.ownership = c
}

func (im *Image) updateArchiveChecksum(change uint64) {
	im.archives.checksum ^= change
	im.checksum ^= change
}

func (im *Image) commitArchives(c CommitArchives) (Delta, error) {
	if im.archives.ownership != (StoreOwnership{OwnershipHeld, c.Generation}) {
		return Delta{}, preconditionf("cannot commit uploads: the cluster does not own the object store in generation %d",
			c.Generation)
	}
	var rejected error
	edit := pointerEdit{im: im}
	for _, e := range c.Entries {
		if err := e.check(im, edit.get(e.PartitionID)); err != nil {
			rejected = firstError(rejected, err)
			continue
		}
		edit.commit(e.PartitionID, e.Pointer)
	}
	if len(edit.changed) == 0 {
		return Delta{}, rejected
	}
	return Delta{Archives: edit.writeToImage()}, nil
}

// check returns an error if the commit is stale or invalid. This check keeps a deposed leader from
// committing its uploads.
func (e *ArchiveCommit) check(im *Image, old ArchivePointer) error {
	t, err := im.topicOfPartition(e.PartitionID)
	if err != nil {
		return err
	}
	reason := ""
	switch next := e.Pointer; {
	case t.Partitions[e.Partition].LeaderEpoch != e.LeaderEpoch:
		reason = "the leader epoch has changed"
	case old.Committed != e.Previous:
		reason = "another upload was committed concurrently"
	case !next.Exists() && im.isTieredAndChangedSince(t, next.Catalog.Index):
		reason = "the topic's settings have changed, and it is tiered"
	case !next.Exists():
	case next.Start < 0 || next.Start > next.End || next.End < old.End || next.LastEpoch > e.LeaderEpoch:
		reason = "its offsets or leader epoch do not continue the records in the object store"
	case next.Catalog != old.Catalog && !im.isObjectStampedSince(next.Catalog, old.Committed):
		reason = "its catalog is not named after an image that has the previous pointer"
	}
	if reason != "" {
		return preconditionf("cannot commit the upload of %s-%d: %s", t.Name, e.Partition, reason)
	}
	return nil
}

// isTieredAndChangedSince reports whether a topic is tiered and its settings have changed after the
// given index. Its replicas may then have deleted local segments because the archive has them. It
// is false for index 0.
func (im *Image) isTieredAndChangedSince(t *Topic, index uint64) bool {
	r := Resource{Type: ResourceTopic, Name: t.Name}
	return index != 0 && im.ConfigVersion(r) > index && isTrue(im.Configs(r)[tieringSetting])
}

// isObjectStampedSince reports whether an object's stamp is of the current generation and not older
// than the previous commit. Garbage collection keeps such objects, because their upload may be in
// progress.
func (im *Image) isObjectStampedSince(name ObjectName, previous ArchiveVersion) bool {
	return name.Generation == im.archives.ownership.Generation && name.Compare(previous) >= 0
}

func (im *Image) topicOfPartition(id PartitionID) (*Topic, error) {
	t, ok := im.TopicByID(id.Topic)
	if !ok {
		return nil, &UnknownTopicIDError{id.Topic}
	}
	if id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return nil, preconditionf("topic %s has no partition %d", t.Name, id.Partition)
	}
	return t, nil
}

func (im *Image) adoptArchives(c AdoptArchives) (Delta, error) {
	if now := im.archives.ownership; now.Generation != c.Generation || now.State != OwnershipPending && now.State != OwnershipHeld {
		return Delta{}, preconditionf("the cluster does not own the object store in generation %d", c.Generation)
	}
	var d Delta
	at := map[uuid.UUID]int{}
	edit := pointerEdit{im: im}
	for _, e := range c.Entries {
		t, err := im.topicOfPartition(e.PartitionID)
		if err != nil {
			return Delta{}, err
		}
		if err := checkSourceEpoch(max(e.MinEpoch, e.Pointer.LastEpoch)); err != nil {
			return Delta{}, err
		}
		if _, cloned := at[t.ID]; !cloned {
			at[t.ID] = len(d.Topics)
			next := &Topic{ID: t.ID, Name: t.Name, Partitions: slices.Clone(t.Partitions)}
			d.Topics = append(d.Topics, TopicChange{t.ID, t.Name, t, next})
		}
		p := &d.Topics[at[t.ID]].After.Partitions[e.Partition]
		p.LeaderEpoch = max(p.LeaderEpoch+1, e.Pointer.LastEpoch+1, e.MinEpoch)
		p.PartitionEpoch++
		edit.commit(e.PartitionID, e.Pointer)
	}
	im.putTopics(d.Topics)
	d.Archives = edit.writeToImage()
	return d, nil
}

// deletePointers removes the archive pointers of a topic that is deleted.
func (im *Image) deletePointers(id uuid.UUID) {
	t, ok := radix.Get(im.archives.topics, id[:])
	if !ok {
		return
	}
	for i := range t.pointers {
		im.updateArchiveChecksum(t.at(int32(i)).sum(PartitionID{id, int32(i)}))
	}
	im.archives.topics = radix.Without(im.archives.topics, id[:])
}

// clearIfTruncated clears the archive pointer of an ingesting partition that is truncated below the
// archive's end, because the archive would bring the dropped records back. It returns an error if a
// tiered partition would thereby lose the records below the offset to, since archived objects
// cannot be truncated.
func (e *pointerEdit) clearIfTruncated(topic string, id PartitionID, to int64) error {
	p := e.get(id)
	if !p.Exists() || to >= p.End {
		return nil
	}
	if to > p.Start && isTrue(e.im.Configs(Resource{ResourceTopic, topic})[tieringSetting]) {
		return preconditionf("%s-%d is tiered up to offset %d and cannot be truncated to %d; copy it again from the start",
			topic, id.Partition, p.End, to)
	}
	e.commit(id, ArchivePointer{})
	return nil
}

// pointerEdit changes pointers in a fresh copy of an image. It clones each topic's list once.
type pointerEdit struct {
	im      *Image
	cloned  map[uuid.UUID]*topicPointers
	order   []*topicPointers
	changed []PartitionID
}

func (e *pointerEdit) get(id PartitionID) ArchivePointer {
	if t := e.cloned[id.Topic]; t != nil {
		return t.at(id.Partition)
	}
	return e.im.archives.Pointer(id.Topic, id.Partition)
}

// commit sets or clears a partition's archive pointer, and records the image's Raft index in it.
func (e *pointerEdit) commit(id PartitionID, p ArchivePointer) {
	if !p.Exists() {
		p = ArchivePointer{}
	}
	p.Committed = ArchiveVersionOf(e.im)
	e.put(id, p)
}

func (e *pointerEdit) put(id PartitionID, p ArchivePointer) {
	t := e.cloned[id.Topic]
	if t == nil {
		t = &topicPointers{id: id.Topic}
		if old, ok := radix.Get(e.im.archives.topics, t.id[:]); ok {
			t.pointers = slices.Clone(old.pointers)
		}
		if e.cloned == nil {
			e.cloned = map[uuid.UUID]*topicPointers{}
		}
		e.cloned[t.id], e.order = t, append(e.order, t)
	}
	if missing := int(id.Partition) + 1 - len(t.pointers); missing > 0 {
		t.pointers = append(t.pointers, make([]*ArchivePointer, missing)...)
	}
	e.im.updateArchiveChecksum(t.at(id.Partition).sum(id) ^ p.sum(id))
	t.pointers[id.Partition] = &p
	e.changed = append(e.changed, id)
}

// writeToImage stores the edited archive pointers in the image, and returns the partitions whose
// pointers changed.
func (e *pointerEdit) writeToImage() []PartitionID {
	if len(e.order) > 0 {
		a := &e.im.archives
		a.topics = radix.WithAll(a.topics, len(e.order), func(i int) ([]byte, *topicPointers) {
			return e.order[i].id[:], e.order[i]
		})
	}
	return e.changed
}

// diffPointers lists the partitions, among the topics of the image to, whose pointers differ
// between the two images.
func diffPointers(from, to *Image) (changed []PartitionID) {
	if from.archives.checksum == to.archives.checksum {
		return nil
	}
	for id, p := range to.archives.Pointers() {
		if from.archives.Pointer(id.Topic, id.Partition) != p {
			changed = append(changed, id)
		}
	}
	for id := range from.archives.Pointers() {
		if _, err := to.topicOfPartition(id); err == nil && to.archives.Pointer(id.Topic, id.Partition) == (ArchivePointer{}) {
			changed = append(changed, id)
		}
	}
	return changed
}
