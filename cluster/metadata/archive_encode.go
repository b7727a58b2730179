package metadata

import (
	"fmt"

	"github.com/karstlog/karst/internal/util/radix"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Until the cluster first takes ownership of a store, nothing in this file adds to a snapshot or
// changes a checksum, so the snapshots of older releases keep their checksums.

func (c StoreOwnership) sum() uint64 {
	if c == (StoreOwnership{}) {
		return 0
	}
	h := newHasher(hashOwnership)
	h.addUint(1, uint64(c.State))
	h.addUint(2, uint64(c.Generation))
	return h.sum()
}

func (p ArchivePointer) sum(id PartitionID) uint64 {
	if p == (ArchivePointer{}) {
		return 0
	}
	h := newHasher(hashPointer)
	h.addUUID(1, id.Topic)
	h.addInt(2, int64(id.Partition))
	h.addUint(3, uint64(p.Committed.Generation))
	h.addUint(4, p.Committed.Index)
	h.addUint(5, uint64(p.Catalog.Generation))
	h.addUint(6, p.Catalog.Index)
	h.addUint(7, p.Catalog.Random)
	h.addInt(8, p.CatalogBytes)
	h.addInt(9, p.Start)
	h.addInt(10, p.End)
	h.addInt(11, int64(p.LastEpoch))
	h.addInt(12, p.Bytes)
	h.addInt(13, p.OldestMillis)
	h.addInt(14, p.NewestMillis)
	h.addInt(15, p.OldestBytes)
	return h.sum()
}

// archiveCommandToProto returns nil for other commands.
func archiveCommandToProto(c Command) *PbArchiveCommand {
	switch c := c.(type) {
	case SetStoreOwnership:
		return &PbArchiveCommand{Kind: &PbArchiveCommand_SetClaim{
			&PbSetClaim{Previous: c.Previous.toProto(), Claim: c.Next.toProto()},
		}}
	case ReleaseStoreOwnership:
		return &PbArchiveCommand{Kind: &PbArchiveCommand_ReleaseClaim{true}}
	case CommitArchives:
		return &PbArchiveCommand{Kind: &PbArchiveCommand_Commit{pointersToProto(c.Generation, c.Entries)}}
	case AdoptArchives:
		entries := make([]ArchiveCommit, len(c.Entries))
		for i, e := range c.Entries {
			entries[i] = ArchiveCommit{PartitionID: e.PartitionID, LeaderEpoch: e.MinEpoch, Pointer: e.Pointer}
		}
		return &PbArchiveCommand{Kind: &PbArchiveCommand_Adopt{pointersToProto(c.Generation, entries)}}
	}
	return nil
}

func archiveCommandFromProto(p *PbArchiveCommand) (Command, error) {
	if err := rejectUnknownFields(p); err != nil {
		return nil, err
	}
	switch k := p.GetKind().(type) {
	case *PbArchiveCommand_SetClaim:
		previous, previousErr := ownershipFromProto(k.SetClaim.GetPrevious())
		ownership, err := ownershipFromProto(k.SetClaim.GetClaim())
		return SetStoreOwnership{previous, ownership}, firstError(rejectUnknownFields(k.SetClaim), previousErr, err)
	case *PbArchiveCommand_ReleaseClaim:
		return ReleaseStoreOwnership{}, nil
	case *PbArchiveCommand_Commit:
		entries, err := pointersFromProto(k.Commit)
		return CommitArchives{k.Commit.GetGeneration(), entries}, err
	case *PbArchiveCommand_Adopt:
		entries, err := pointersFromProto(k.Adopt)
		c := AdoptArchives{Generation: k.Adopt.GetGeneration()}
		for _, e := range entries {
			c.Entries = append(c.Entries, ImportedArchivePointer{e.PartitionID, e.Pointer, e.LeaderEpoch})
		}
		return c, err
	}
	return nil, &CorruptError{"unknown type of object store command"}
}

func (c StoreOwnership) toProto() *PbClaim {
	return &PbClaim{State: int32(c.State), Generation: c.Generation}
}

func ownershipFromProto(p *PbClaim) (StoreOwnership, error) {
	if p.GetState() < 0 || p.GetState() > int32(OwnershipReleased) {
		return StoreOwnership{}, &CorruptError{fmt.Sprintf("unknown object store ownership state %d, probably written by a "+
			"broker of a newer release",
			p.GetState())}
	}
	return StoreOwnership{OwnershipState(p.GetState()), p.GetGeneration()}, rejectUnknownFields(p)
}

// pointersToProto encodes pointers for CommitArchives, AdoptArchives and snapshots; see PbPointer.
func pointersToProto(generation uint32, entries []ArchiveCommit) *PbPointers {
	out := &PbPointers{Generation: generation, Pointers: make([]*PbPointer, len(entries))}
	for i := range entries {
		e, p := &entries[i], &entries[i].Pointer
		out.Pointers[i] = &PbPointer{
			Partition: e.Partition, LeaderEpoch: int32(e.LeaderEpoch),
			StampGeneration: e.Previous.Generation, StampIndex: e.Previous.Index,
			CatalogGeneration: p.Catalog.Generation, CatalogIndex: p.Catalog.Index, CatalogRandom: p.Catalog.Random,
			CatalogBytes: p.CatalogBytes, Start: p.Start, End: p.End, LastEpoch: int32(p.LastEpoch), Bytes: p.Bytes,
			OldestMillis: p.OldestMillis, NewestMillis: p.NewestMillis, OldestBytes: p.OldestBytes,
		}
		if i == 0 || e.Topic != entries[i-1].Topic {
			out.Pointers[i].TopicId = e.Topic[:]
		}
	}
	return out
}

func pointersFromProto(list *PbPointers) ([]ArchiveCommit, error) {
	var entries []ArchiveCommit
	var topic uuid.UUID
	for i, p := range list.GetPointers() {
		var err error
		if i == 0 || len(p.GetTopicId()) > 0 {
			topic, err = idFromProto(p.GetTopicId())
		}
		if err = firstError(err, rejectUnknownFields(p)); err != nil {
			return nil, err
		}
		entries = append(entries, ArchiveCommit{
			PartitionID: PartitionID{topic, p.GetPartition()}, LeaderEpoch: LeaderEpoch(p.GetLeaderEpoch()),
			Previous: ArchiveVersion{p.GetStampGeneration(), p.GetStampIndex()},
			Pointer: ArchivePointer{
				Catalog:      ObjectName{ArchiveVersion{p.GetCatalogGeneration(), p.GetCatalogIndex()}, p.GetCatalogRandom()},
				CatalogBytes: p.GetCatalogBytes(), Start: p.GetStart(), End: p.GetEnd(),
				LastEpoch: LeaderEpoch(p.GetLastEpoch()), Bytes: p.GetBytes(),
				OldestMillis: p.GetOldestMillis(), NewestMillis: p.GetNewestMillis(), OldestBytes: p.GetOldestBytes(),
			},
		})
	}
	return entries, rejectUnknownFields(list)
}

func (s *snapshotWriter) writeArchives(a Archives) {
	if a.ownership == (StoreOwnership{}) {
		return
	}
	s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Claim{a.ownership.toProto()}})
	for t := range radix.Values(a.topics) {
		var entries []ArchiveCommit
		for i, p := range t.pointers {
			if p != nil {
				id := PartitionID{t.id, int32(i)}
				entries = append(entries, ArchiveCommit{PartitionID: id, Previous: p.Committed, Pointer: *p})
			}
		}
		s.writeRecord(&PbSnapshotRecord{Kind: &PbSnapshotRecord_Pointers{pointersToProto(0, entries)}})
	}
}

func (s *snapshotReader) readStoreOwnership(p *PbClaim) error {
	c, err := ownershipFromProto(p)
	s.im.putStoreOwnership(c)
	return err
}

func (s *snapshotReader) readArchivePointers(p *PbPointers) error {
	entries, err := pointersFromProto(p)
	edit := pointerEdit{im: s.im}
	for _, e := range entries {
		if _, err := s.im.topicOfPartition(e.PartitionID); err != nil {
			return &CorruptError{"invalid reference to a partition's data in the object store: " + err.Error()}
		}
		e.Pointer.Committed = e.Previous
		edit.put(e.PartitionID, e.Pointer)
	}
	edit.writeToImage()
	return err
}
