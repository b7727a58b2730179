package sim

import (
	"errors"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
)

// ingester runs one leadership of a mirror partition. It does the I/O that packages replica and
// internal/mirror do in the product, and leaves the decisions to a mirror.Follower.
type ingester struct {
	r         *replica
	oracle    *mirrorOracle
	follower  *mirror.Follower
	proposing bool
	storing   bool // the stale key risk is being written to the metadata
}

// applyIngestState executes a pending rewind, before the replica assumes its role.
func (r *replica) applyIngestState(m *metadata.Partition) {
	r.ingest = m.Ingest
	if m.Rewind == r.rewind {
		return
	}
	r.rewind = m.Rewind
	err := r.log.SetEpoch(int32(m.LeaderEpoch))
	if err == nil {
		_, err = r.log.RewindIngest(int32(m.LeaderEpoch), commitlog.IngestRewind{
			Epoch: int32(m.Rewind.Epoch), Previous: int32(m.Rewind.Previous), To: m.Rewind.To,
		})
	}
	if err != nil {
		r.n.w.fail("%s: rewind: %v", r, err)
	}
	r.trackTruncation()
}

// startIngester is called when a replica begins to lead.
func (r *replica) startIngester() {
	if !r.ingest.SourceOwnsLog() {
		return
	}
	c := &ingester{r: r, oracle: r.n.w.mirrors[r.part], follower: mirror.NewFollower(time.Second)}
	c.follower.SetStaleKeyRisk(c.oracle.staleKeyRisk)
	c.follower.SetSourceCleanup(mirror.SourceCleanupConfig{Compacts: r.log.Config().Compact, DeleteRetention: sourceRetention})
	leader := r.leader
	var loop func()
	loop = func() {
		if r.leader == leader && r.ingest.SourceOwnsLog() {
			c.step()
			r.n.schedule(r.n.w.between(time.Millisecond, 40*time.Millisecond), loop)
		}
	}
	r.n.schedule(0, loop)
}

// step sends one request to the source, or takes the next step of ending the ingest.
func (c *ingester) step() {
	r, s := c.r, c.oracle.source
	switch {
	case r.ingest.Ending():
		c.end()
	case c.oracle.failure != nil:
	case int32(r.view.LeaderEpoch) <= s.epoch:
		c.propose(metadata.IngestChange{Step: metadata.IngestStepRaiseEpoch, SourceEpoch: metadata.LeaderEpoch(s.epoch)})
	case r.leader.CanIngest(r.n.mono()):
		c.follower.SetSourceEpoch(s.epoch)
		if q := c.follower.NextRequest(c.State()); q.Check {
			c.applyStep(c.follower.HandleDivergenceCheck(s.now(), s.check(q), c))
		} else {
			c.applyStep(c.follower.HandleFetch(s.now(), s.fetch(q), c))
		}
		rules := mirror.LogStartPolicy{Follows: r.n.w.o.Source.FollowStart}
		if to, _ := c.follower.NextLogStart(s.now(), rules, mirror.PendingLogStart{}, c.State()); to > r.log.Start() {
			r.advanceStart(to)
		}
		c.compareKeys(rules)
		c.storeStaleKeyRisk(c.follower.StaleKeyRisk(rules, c.State()))
		unchecked := c.follower.NeedsKeyComparison() || c.oracle.staleKeyRisk.Unchecked
		if c.follower.IsLogVerified() && r.log.End() == s.log.End() && s.stopped && !unchecked {
			c.oracle.drained = r.leader
		}
	}
}

func (c *ingester) applyStep(step mirror.FollowerStep) {
	r, w := c.r, c.r.n.w
	if step.OpenTxns != nil {
		var err error
		step.Failure, err = step.OpenTxns.Run(c, c.oracle.source)
		c.oracle.source.must(err)
	}
	if step.Failure != nil {
		c.fail(step.Failure)
		return
	}
	if len(step.Batches) == 0 {
		return
	}
	before := r.log.End()
	if _, _, err := r.log.AppendIngested(int32(r.view.LeaderEpoch), step.Batches); err != nil {
		w.fail("%s: copy at %d: %v", r, before, err)
		return
	}
	w.logf("%s copies from %d to %d, epoch %d", r, before, r.log.End(), r.log.LastEpoch())
	c.oracle.noteAppend(step.Batches)
	if r.fsync {
		r.requestSync()
	}
	hw, _ := r.leader.RecordAppend(r.log.End(), r.counted())
	r.setHighWatermark(hw)
	r.wake()
}

// compareKeys takes one step of the comparison, so that both logs change between its steps.
func (c *ingester) compareKeys(rules mirror.LogStartPolicy) {
	comparison := c.follower.KeyComparison(c.State())
	if comparison == nil || c.oracle.failure != nil {
		return
	}
	done, err := comparison.Step(c, c.oracle.source)
	if err != nil && !errors.Is(err, mirror.ErrNotReadableYet) {
		c.r.n.w.fail("%s: compare the keys: %v", c.r, err)
	}
	if !done {
		return
	}
	c.r.n.w.comparisons++
	if f := c.follower.FinishKeyComparison(comparison, rules, c.State()); f != nil {
		c.fail(f)
	}
}

// storeStaleKeyRisk simulates metadata.ReportMirror, which takes a while and requires the newest
// leader epoch.
func (c *ingester) storeStaleKeyRisk(s mirror.StaleKeyRisk) {
	r, w, epoch := c.r, c.r.n.w, c.r.view.LeaderEpoch
	if c.storing || s == c.oracle.staleKeyRisk {
		return
	}
	c.storing = true
	w.after(w.between(0, 50*time.Millisecond), func() {
		c.storing = false
		if w.partitionOf(r.part).LeaderEpoch == epoch && c.oracle.failure == nil {
			w.logf("%s stores %+v", r, s)
			c.oracle.staleKeyRisk = s
		}
	})
}

func (c *ingester) fail(f *mirror.Failure) {
	stored := metadata.MirrorPartition{Cause: metadata.MirrorFailureDiverged, FromScratch: f.FromScratch}
	f.FromScratch = mirror.StaleKeyRisk{Unchecked: c.follower.NeedsKeyComparison()}.StoreIn(stored).FromScratch
	c.oracle.fail(c.r, f)
}

func (c *ingester) end() {
	r := c.r
	if err := r.log.DropIngestedProducers(int32(r.view.LeaderEpoch)); err != nil {
		return
	}
	for _, b := range producer.IngestEndMarkers(r.log.Producers(), r.ingest.LocalIDsBelow, startTime.UnixMilli()) {
		var failed error
		r.write(b, 1, func(epoch int32) (commitlog.AppendResult, error) {
			return r.log.Append(b, commitlog.AppendOptions{Epoch: epoch, Now: r.n.wall(), Marker: true})
		}, func(_ int64, err error) { failed = err })
		if failed != nil {
			return
		}
	}
	if r.leader.CanFinishIngest(r.log.End(), r.log.SyncedEnd()) {
		c.propose(metadata.IngestChange{Step: metadata.IngestStepClear, LeaderEpoch: r.view.LeaderEpoch})
	}
}

func (c *ingester) propose(change metadata.IngestChange) {
	if !c.proposing {
		c.proposing = true
		c.r.n.propose([]metadata.Command{alterIngest(c.r.part, change)}, func([]error, error) { c.proposing = false })
	}
}

func alterIngest(p part, c metadata.IngestChange) metadata.Command {
	c.TopicID, c.Partition = p.topic, p.index
	return metadata.AlterIngest{Changes: []metadata.IngestChange{c}}
}

// State and the methods below implement mirror.LocalLog.
func (c *ingester) State() mirror.LogState {
	l := c.r.log
	return mirror.LogState{
		Start: l.Start(), End: l.End(), HighWatermark: l.HighWatermark(), LastEpoch: l.LastEpoch(),
		Compacted: l.Config().Compact, DeleteRetention: sourceRetention, Stable: l.StableOffset(),
		StaleKeyRisk: c.oracle.staleKeyRisk,
	}
}

func (c *ingester) EndOf(epoch int32) (int32, int64, error) {
	e := c.r.log.EndOffsetForEpoch(min(epoch, c.r.log.LastEpoch()))
	return e.Epoch, e.End, nil
}

func (c *ingester) Last() (batch.Batch, error) { return c.BatchAt(c.r.log.End() - 1) }

func (c *ingester) BatchAt(offset int64) (batch.Batch, error) {
	p, err := c.r.read(offset, math.MaxInt64, 1)
	b, _, cutErr := batch.SplitFirst(p)
	return b, errors.Join(err, cutErr)
}

// LastAppend returns when a leader ingested the log's last batch. The oracle tracks that, because
// the in-memory disks have no simulated clock.
func (c *ingester) LastAppend() time.Time {
	return c.oracle.ingestedAt[position{c.r.log.LastEpoch(), c.r.log.End()}]
}

func (c *ingester) OpenTxns() ([]mirror.OpenTxn, error) { return openTxns(c.r.log), nil }

func (c *ingester) Read(from int64, committed bool) (mirror.LogPage, error) {
	return c.r.page(from, committed, c.r.n.w.o.FetchBytes)
}

func openTxns(l *commitlog.Log) (open []mirror.OpenTxn) {
	for _, p := range l.Producers() {
		if p.TxnFirst >= 0 {
			open = append(open, mirror.OpenTxn{ProducerID: p.ID, First: p.TxnFirst})
		}
	}
	return open
}

// page reads as a consumer does.
func (r *replica) page(from int64, committed bool, maxBytes int) (page mirror.LogPage, err error) {
	page = mirror.LogPage{Start: r.log.Start(), HighWatermark: r.log.HighWatermark()}
	before := page.HighWatermark
	if committed {
		before = r.log.StableOffset()
	}
	if from < page.Start || from >= before {
		return page, nil
	}
	if page.Records, err = r.read(from, before, maxBytes); len(page.Records) == 0 {
		page.EmptyTo = before
	}
	aborted, abortedErr := r.log.AbortedTxns(from, before)
	for _, t := range aborted {
		page.Aborted.Add(t.ProducerID, t.First)
	}
	return page, errors.Join(err, abortedErr)
}
