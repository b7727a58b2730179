package backup

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
)

func reportToProto(r *archive.UploadReport) *wire.PbCutReport {
	p := &r.Pointer
	return &wire.PbCutReport{
		Topic: r.Topic[:], Partition: r.Partition, Epoch: int32(r.Epoch), Start: r.Start, End: r.End, Failure: r.Failure,
		Pointer: &wire.PbCutPointer{
			CatalogGeneration: p.Catalog.Generation, CatalogIndex: p.Catalog.Index, CatalogRandom: p.Catalog.Random,
			CatalogBytes: p.CatalogBytes, Start: p.Start, End: p.End, LastEpoch: int32(p.LastEpoch), Bytes: p.Bytes,
			OldestMs: p.OldestMillis, NewestMs: p.NewestMillis, OldestBytes: p.OldestBytes,
			CommittedGeneration: p.Committed.Generation, CommittedIndex: p.Committed.Index,
		},
	}
}

func reportFromProto(m *wire.PbCutReport) (r archive.UploadReport) {
	p := m.GetPointer()
	copy(r.Topic[:], m.GetTopic())
	r.Partition, r.Epoch = m.GetPartition(), metadata.LeaderEpoch(m.GetEpoch())
	r.Start, r.End, r.Failure = m.GetStart(), m.GetEnd(), m.GetFailure()
	r.Pointer = metadata.ArchivePointer{
		Catalog: metadata.ObjectName{
			ArchiveVersion: metadata.ArchiveVersion{Generation: p.GetCatalogGeneration(), Index: p.GetCatalogIndex()},
			Random:         p.GetCatalogRandom(),
		},
		CatalogBytes: p.GetCatalogBytes(), Start: p.GetStart(), End: p.GetEnd(),
		LastEpoch: metadata.LeaderEpoch(p.GetLastEpoch()), Bytes: p.GetBytes(),
		OldestMillis: p.GetOldestMs(), NewestMillis: p.GetNewestMs(), OldestBytes: p.GetOldestBytes(),
		Committed: metadata.ArchiveVersion{Generation: p.GetCommittedGeneration(), Index: p.GetCommittedIndex()},
	}
	return r
}
