package replica

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// maxUncommittedIngestBytes is how far an ingesting leader may be ahead of its in-sync followers.
// No producer waits for the followers, so without a bound they would fall out of the ISR.
const maxUncommittedIngestBytes = 32 << 20

// Ingester is the interface through which a mirror or a restore writes to an ingesting partition
// (metadata.Ingest) that this broker leads. Batches keep the offsets and leader epochs that they have
// in the source cluster or in the backup. Followers replicate them as usual, and producers are
// rejected until the ingest has ended.
//
// The partition's leader epoch always stays above the ingested epochs; see RaiseEpochAbove. The log
// end offset is the only record of progress, so no checkpoint can disagree with it. A caller
// remembers only the leader epoch in which it read that offset, and passes this epoch to every
// append.
type Ingester struct{ p *Partition }

// AsIngester returns the Ingester for a partition.
func AsIngester(p *Partition) Ingester { return Ingester{p} }

// IngestState is the state of a leader that a mirror or a restore writes to.
type IngestState struct {
	Epoch                     metadata.LeaderEpoch // the current leader epoch
	Start, End, HighWatermark int64
	LastEpoch                 metadata.LeaderEpoch // the leader epoch of the last batch, or -1
	// Synced is the offset up to which all in-sync replicas have synced the log, or -1 if that is
	// unknown. In the phase metadata.IngestPhaseDraining they sync after every append. Nothing is
	// ingested again after metadata.IngestStepEnd, so an ingest that must be complete ends only
	// once Synced has reached the source's end. While the ingest drains, Synced is also -1 until
	// those replicas have saved the log start offset.
	Synced int64
	// Bytes is the log's size, or math.MaxInt64 if a part of the log is only in the object store.
	Bytes int64
	// CompactedTo is how far compaction has reached in this replica; see commitlog.Compactor.CompactedUpTo.
	CompactedTo int64
	// Blocked is the error that Append would return now, or nil if it would accept batches.
	Blocked error
}

// State returns the log's offsets. It does not load an idle log.
//
// Errors: *NotLeaderError, *files.OfflineError.
func (c Ingester) State() (IngestState, error) {
	p := c.p
	r := p.role.Load()
	if err := r.checkLeader(); err != nil && (r.err != nil || !r.awaitsArchive) {
		return IngestState{}, err
	}
	s := IngestState{
		Epoch: r.meta.LeaderEpoch, Start: p.log.Start(), HighWatermark: p.log.HighWatermark(), End: p.log.End(),
		LastEpoch: metadata.LeaderEpoch(p.log.LastEpoch()), Synced: -1, Blocked: c.appendBlockedError(r),
	}
	s.Bytes, s.CompactedTo = p.log.Size(), p.log.Compactor().CompactedUpTo()
	if p.log.LocalStart() > s.Start {
		s.Bytes = math.MaxInt64
	}
	if at, err := p.LeaderProgress(); err == nil && (!isIngestFinishing(r.meta.Ingest) || p.isStartSaved()) {
		s.Synced = at.Synced
	}
	return s, nil
}

func (c Ingester) appendBlockedError(r *role) error {
	p := c.p
	if err := p.archiveWaitError(); err != nil {
		return err
	}
	if !r.meta.Ingest.AcceptsBatches() {
		return &NotIngestingError{}
	}
	if have, want := p.isrSize(r); have < want {
		return &NotEnoughReplicasError{InSync: have, Wanted: want}
	}
	p.mu.Lock()
	takes := p.mu.lead != nil && p.mu.lead.CanIngest(p.env.mono())
	p.mu.Unlock()
	if !takes || p.appended.Load()-p.readable.Load() >= maxUncommittedIngestBytes {
		return &IngestBacklogError{}
	}
	return p.log.CheckWritable()
}

// Append appends whole batches of the source's log with their offsets and leader epochs. It
// does not validate them against the topic's settings. They must begin at or above the log's end,
// and a gap in the offsets is kept. It does not wait for followers, and may modify batches. epoch
// is the leader epoch that State returned.
//
// After a *commitlog.IngestEpochError the leader raises its epoch. After that error, a
// *NotEnoughReplicasError or an *IngestBacklogError, call State again later. Other errors:
// *NotLeaderError, *NotIngestingError, and those of commitlog.Log.AppendAsFollower.
func (c Ingester) Append(epoch metadata.LeaderEpoch, batches []byte) error {
	p := c.p
	r := p.role.Load()
	if err := r.checkLeader(); err != nil || r.meta.LeaderEpoch != epoch {
		return cmp.Or(err, r.notLeaderError())
	}
	if err := c.appendBlockedError(r); err != nil {
		return err
	}
	before := p.log.End()
	records, bytes, err := p.log.AppendIngested(int32(epoch), batches)
	if p.log.End() > before { // also after an error: earlier batches stay
		p.topic.bytesIn.Add(int64(bytes))
		p.topic.recordsIn.Add(int64(records))
		p.appended.Add(int64(bytes))
		if p.syncsEveryAppend() {
			p.env.requestSync(p.log)
		}
		p.advanceWatermark(-1, 0, nil)
	}
	if low, ok := errors.AsType[*commitlog.IngestEpochError](err); ok {
		c.RaiseEpochAbove(metadata.LeaderEpoch(low.Ingested))
	}
	if stale, ok := errors.AsType[*commitlog.StaleEpochError](err); ok && stale.Epoch < int32(epoch) {
		return err // the source's epochs decrease, which does not mean that this leader was replaced
	}
	return p.handleAppendError(err)
}

// RaiseEpochAbove reports whether the partition's leader epoch is above the given leader epoch of
// the source. If not, it queues a command that raises the epoch, which begins a new leadership.
// Call it for each epoch that the source reports, because clients that switch over from the source
// ignore metadata with a lower epoch.
func (c Ingester) RaiseEpochAbove(source metadata.LeaderEpoch) bool {
	r := c.p.role.Load()
	if r.meta.LeaderEpoch > source {
		return true
	}
	if r.leads && r.meta.Ingest.AcceptsBatches() && source <= metadata.MaxSourceEpoch {
		c.p.env.ingests.queueEpochRaise(c.p, source)
	}
	return false
}

// AdvanceLogStart raises the log start offset, at most to the high watermark. The followers learn
// of it with their next fetch. IngestState.Synced shows when it would survive a crash.
//
// Errors: *NotLeaderError, *NotIngestingError, and disk errors.
func (c Ingester) AdvanceLogStart(to int64) error {
	p := c.p
	r := p.role.Load()
	if err := r.checkLeader(); err != nil || !r.meta.Ingest.AcceptsBatches() {
		return cmp.Or[error](err, &NotIngestingError{})
	}
	if err := p.raiseLogStart(to); err != nil {
		return p.handleAppendError(err)
	}
	p.advanceWatermark(-1, 0, nil)
	return nil
}

// EndOffsetForEpoch returns the largest epoch at or below the given one among the log's batches,
// and where it ends; -1, -1 if there is none. State must have succeeded before, here and in the
// methods below.
func (c Ingester) EndOffsetForEpoch(epoch metadata.LeaderEpoch) (commitlog.EpochEnd, error) {
	return c.p.epochEnd(min(epoch, metadata.LeaderEpoch(c.p.log.LastEpoch())))
}

// LastBatch returns a copy of the last batch, committed or not.
//
// Errors: *commitlog.OffsetRangeError for an empty log, those of the disk, and *RemoteError until
// an archived batch has been loaded.
func (c Ingester) LastBatch() (batch.Batch, error) { return c.BatchAt(c.p.log.End() - 1) }

// BatchAt is like LastBatch, but returns the batch that contains the given offset, or else the next
// one.
func (c Ingester) BatchAt(offset int64) (batch.Batch, error) {
	s, err := c.p.log.Read(commitlog.ReadOptions{From: offset, Before: c.p.log.End(), MaxBytes: 1, WholeFirst: true})
	if errors.As(err, new(*commitlog.NotLocalError)) {
		var res ReadResult
		q := ReadRequest{From: offset, MaxBytes: 1, WholeFirst: true, CurrentEpoch: -1, FetchedEpoch: -1}
		res, err = c.p.Read(q)
		if s = res.Slice; err == nil && s.Len() == 0 {
			err = &RemoteError{Err: errors.New("the batch is being loaded from the object store")}
		}
	}
	if err != nil {
		return nil, c.p.handleReadError(err)
	}
	defer s.Release()
	p, err := s.Append(nil)
	if err != nil {
		return nil, c.p.handleReadError(err)
	}
	b, _, err := batch.SplitFirst(p)
	return b, err
}

// LastAppendTime returns when this replica last wrote a batch, also before a restart; zero if
// unknown.
func (c Ingester) LastAppendTime() time.Time { return c.p.log.LastAppendTime() }

// CompactionHold identifies the records that a replica had committed at one moment, and that it may
// not compact yet. An ingesting partition compacts only the records that its mirror has released.
type CompactionHold struct {
	MinLag time.Duration // min.compaction.lag.ms
	p      *Partition
	rewind metadata.IngestRewind
	end    int64
}

// CompactionHold returns the committed records that may not be compacted yet, or false if all have
// been released. It works on followers too.
func (c Ingester) CompactionHold() (CompactionHold, bool) {
	p, r := c.p, c.p.role.Load()
	if r.err != nil {
		return CompactionHold{}, false
	}
	h := CompactionHold{p.Settings().Log.MinCompactionLag, p, r.meta.Rewind, p.log.HighWatermark()}
	return h, h.end > p.log.Compactor().CompactionAllowedBelow()
}

// Release lets the replica compact the records, unless a rewind has replaced them.
func (h CompactionHold) Release() {
	if h.p.role.Load().meta.Rewind == h.rewind {
		h.p.log.Compactor().AllowCompactionBelow(h.end)
	}
}

// SourceOwnsLog reports whether the log's offsets and transactions still belong to the source of
// the ingest.
func (c Ingester) SourceOwnsLog() bool { return c.p.role.Load().meta.Ingest.SourceOwnsLog() }

// ProduceError returns the error that producers get because the partition is ingesting, or nil if
// it is not.
//
// Errors: *metadata.IngestingError, *IngestEndingError.
func (c Ingester) ProduceError() error { return c.p.role.Load().ingestProduceError(c.p.topic.name) }

func (r *role) ingestProduceError(topic string) error {
	switch c := r.meta.Ingest; {
	case c == nil || !r.leads:
		return nil
	case isIngestFinishing(c):
		return &IngestEndingError{Topic: topic, Owner: c.Owner}
	default:
		return &metadata.IngestingError{Topic: topic, Ingest: *c}
	}
}

// isIngestFinishing reports whether a mirror or a restore is about to end, after which producers may
// write. c may be nil.
func isIngestFinishing(c *metadata.Ingest) bool {
	return c != nil && (c.Phase == metadata.IngestPhaseDraining || c.Phase == metadata.IngestPhaseEnding)
}

// logConfigForIngest returns the configuration of a log whose partition has the ingest state c,
// which may be nil. During an ingest, producer ids that may collide with local ones do not expire,
// so that each replica still knows them when the ingest ends; see producer.IngestEndMarkers.
func (s *Settings) logConfigForIngest(c *metadata.Ingest) commitlog.Config {
	config := s.Log
	config.SuspendCleanup = c != nil && c.HoldRetention
	if c.SourceOwnsLog() {
		config.Ingesting, config.KeepProducersBelow = true, c.LocalIDsBelow
	}
	return config
}

// prepareIngest reconfigures a log for the ingest state in m, and truncates it if m has a new
// metadata.IngestRewind. It runs before the partition takes its role from m.
func (s *Set) prepareIngest(p *Partition, im *metadata.Image, m metadata.Partition) {
	old := p.role.Load()
	if old.err != nil || m.LeaderEpoch < old.meta.LeaderEpoch {
		return
	}
	if m.Ingest != old.meta.Ingest {
		p.log.SetConfig(s.logConfigFromImage(im, p.Settings(), partitionID(p.TopicID(), p.index), m.Ingest))
	}
	if m.Rewind != old.meta.Rewind {
		s.rewind(p, m)
	} else if m.Rewind == (metadata.IngestRewind{}) && m.Ingest.SourceOwnsLog() && !old.meta.Ingest.SourceOwnsLog() {
		s.markRewound(p, beforeAnyRewind)
	}
}
