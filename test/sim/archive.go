package sim

import (
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// archiver keeps a replica consistent with its archive. In the product, package replica does this.
type archiver struct{ *replica }

// archiveState is what a replica's process knows of its archive.
type archiveState struct {
	pointer metadata.ArchivePointer
	// busy is set while a leader is repaired, or a follower restarts at the archive's end. It neither
	// serves nor fetches meanwhile.
	busy bool

	uploading                  bool
	waitingSince, failingSince time.Duration // 0: no record waits; the last upload has not failed
}

func (p part) id() metadata.PartitionID {
	return metadata.PartitionID{Topic: p.topic, Partition: p.index}
}

// policy returns the settings of a partition's topic; zero in a world without a store.
func (p part) policy(w *World) archive.UploadPolicy {
	o, compact := w.o.Store, w.topicOf(p).Compact
	if o == nil {
		return archive.UploadPolicy{}
	}
	policy := archive.UploadPolicy{
		Tiered: o.Tiered && !compact, Backup: o.Backup || compact, LocalAge: -1, LocalBytes: o.LocalBytes,
		Retention:       config.Retention{Delete: !compact, Compact: compact, Bytes: o.RetentionBytes, Age: -1},
		DataObjectBytes: o.DataObjectBytes, MaxWait: o.MaxWait,
	}
	if o.LocalBytes == 0 { // the active segment goes too, on brokers whose clock is ahead
		policy.LocalAge = 0
	}
	return policy
}

// applyPointer applies the archive pointer in the node's image to the log, before the replica
// assumes its role.
func (r archiver) applyPointer() {
	p := metadata.ArchivesOf(r.n.image).Pointer(r.part.topic, r.part.index)
	if p == r.pointer {
		return
	}
	c := r.n.w.logConfig(r.part)
	c.Archive.Exists, c.Archive.End, c.Archive.LastEpoch = p.Exists(), p.End, int32(p.LastEpoch)
	c.Archive.Owned = func() bool { return true }
	r.pointer = p
	r.log.SetConfig(c)
	if c.Archive.Tiered && p.Start > r.log.Start() {
		r.advanceStart(p.Start)
	}
}

func (r archiver) archived() replication.ArchivedRange {
	p := r.pointer
	if !p.Exists() {
		return replication.ArchivedRange{}
	}
	return replication.ArchivedRange{Start: p.Start, End: p.End, LastEpoch: p.LastEpoch, Tiered: r.log.Config().Archive.Tiered}
}

// applyLocalRetention may delete only committed records, and only if the archive has them.
func (r archiver) applyLocalRetention() {
	w, before := r.n.w, r.log.LocalStart()
	if err := r.log.ApplyRetention(r.n.wall()); err != nil && !isDiskUnwritable(err) {
		w.fail("%s: retention: %v", r, err)
	}
	r.trackTruncation()
	w.store.checkStarts(r.replica, before)
}

// fromStore reads the store for a replica. then runs only if the leader epoch is still the same.
func (r archiver) fromStore(read func(*archive.Catalog) error, then func(*archive.Catalog, error)) {
	s, epoch, name := r.n.w.store, r.view.LeaderEpoch, r.pointer.Catalog
	var c *archive.Catalog
	r.busy = true
	s.request(r.n, func() (err error) {
		if c, err = s.catalog(r.part.id(), name); err != nil {
			return err
		}
		return read(c)
	}, func(err error) {
		if r.n.replicas[r.part] == r.replica && r.view.LeaderEpoch == epoch {
			then(c, err)
		}
	})
}

// restartFollower makes one attempt to restart the log at the archive's end. The next tick fetches.
func (r archiver) restartFollower(start int64) {
	r.fromStore(func(*archive.Catalog) error { return nil }, func(c *archive.Catalog, err error) {
		if err == nil {
			r.n.w.store.Restarts++
			_ = r.restartAfter(c, min(start, c.End)) // the next response shows what is still needed
		}
		r.busy = false
		r.follower.MarkRestartedAtArchive()
	})
}

func (r archiver) restartAfter(c *archive.Catalog, start int64) error {
	r.n.w.logf("%s ends at %d, and restarts at the archive's end %d", r, r.log.End(), c.End)
	err := r.log.RestartAfterArchive(int32(r.view.LeaderEpoch), commitlog.ArchivedState{
		Start: max(start, c.Start), End: c.End, Epochs: c.Epochs, Producers: c.Producers,
	})
	return r.reloadAfterChange(err)
}

// reloadAfterChange rereads a log after a change that returned err.
func (r archiver) reloadAfterChange(err error) error {
	r.checked = 0
	if err != nil && !isDiskUnwritable(err) {
		r.n.w.fail("%s: catching up with the archive: %v", r, err)
	} else if err := r.readBack(); err != nil {
		r.n.w.fail("%v", err)
	}
	return err
}

func (r archiver) holdsArchive() bool {
	epochAt := func(offset int64) metadata.LeaderEpoch { return metadata.LeaderEpoch(r.log.EpochAt(offset)) }
	return r.archived().MatchesLog(r.state(), epochAt)
}

// leadOrRepair lets an elected replica lead once its log holds the archive.
func (r archiver) leadOrRepair() {
	if r.holdsArchive() {
		r.lead()
		return
	}
	r.n.w.logf("%s ends at %d in epoch %d, and lacks %+v", r, r.log.End(), r.log.LastEpoch(), r.archived())
	r.n.w.store.Repairs++
	r.repair()
}

func (r archiver) repair() {
	var batches []byte
	r.fromStore(func(c *archive.Catalog) (err error) {
		if !r.archived().Tiered {
			batches, err = r.n.w.store.batches(r.part.id(), c, c.Start, c.End)
		}
		return err
	}, func(c *archive.Catalog, err error) {
		if err != nil || r.repairWith(c, batches) != nil {
			r.repair()
			return
		}
		r.busy = false
		r.lead()
	})
}

func (r archiver) repairWith(c *archive.Catalog, batches []byte) (err error) {
	epoch, compacted := int32(r.view.LeaderEpoch), r.log.Config().Compact
	a := r.archived().RepairAction(replication.ArchiveRepairInput{
		Log: r.state(), EndOf: r.endOf, Epochs: epochEnds(c.Epochs, c.End), Compacted: compacted,
	})
	switch a.Kind {
	case replication.ActionRestartAtArchive:
		return r.restartAfter(c, a.LogStart)
	case replication.ActionTruncate:
		err = r.log.TruncateTo(epoch, a.To)
	default:
		if err = r.log.TruncateFully(epoch, a.To); err == nil && compacted {
			err = r.log.TombstoneRemovals().InheritFromLeader(c.End, 0)
		}
	}
	if err == nil {
		batches, err = appendRange(nil, batches, r.log.End(), c.End)
	}
	if err == nil && len(batches) > 0 {
		_, err = r.log.AppendAsFollower(epoch, batches)
	}
	if end := r.log.End(); err == nil && end < c.End { // compaction has left nothing there
		_, err = r.log.AppendAsFollower(epoch, batch.NewGapFiller(end, c.End, int32(r.pointer.LastEpoch)))
	}
	if err == nil {
		r.log.SetHighWatermark(c.End)
		err = errors.Join(r.log.Sync(), r.log.AdvanceStartOffset(c.Start))
	}
	return r.reloadAfterChange(err)
}

// epochEnds turns the starts of epochs into their ends, in a log that ends at end.
func epochEnds(starts []files.EpochStart, end int64) []replication.EpochEnd {
	ends := make([]replication.EpochEnd, len(starts))
	for i, e := range starts {
		ends[i] = (replication.EpochEnd{Epoch: metadata.LeaderEpoch(e.Epoch), End: end})
		if i > 0 {
			ends[i-1].End = e.Start
		}
	}
	return ends
}

// appendRange appends those of the batches that have offsets of [from, end).
func appendRange(out, batches []byte, from, end int64) ([]byte, error) {
	err := eachBatch(batches, func(b batch.Batch) error {
		if b.NextOffset() > from && b.BaseOffset() < end {
			out = append(out, b...)
		}
		return nil
	})
	return out, err
}
