package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/test/internal/check"
)

// MirrorSourceOptions make all topics of a world mirror another cluster, which is simulated by one
// real log for each partition. That source keeps writing and electing new leaders. The faults
// FaultSourceTrim, FaultSourceTruncate and FaultSourceOutage cause its other events.
type MirrorSourceOptions struct {
	// Failover ends the mirror during the faults. Otherwise the mirror ends after them, once it has
	// caught up.
	Failover     bool
	Transactions bool
	// Rebatch returns the same records with other batch boundaries in each response, as the
	// conversion of old message formats does.
	Rebatch     bool
	FollowStart bool
}

const (
	// sourceProducers is how many producer ids the source uses. The local cluster has allocated the
	// same ids.
	sourceProducers = 4
	// sourceRetention is the source's delete.retention.ms. Only an outage lasts that long.
	sourceRetention = time.Hour
	// sourceTxnTimeout is long enough for most mirrors to end with transactions still open.
	sourceTxnTimeout = 30 * time.Second
)

// source is one partition of the other cluster.
type source struct {
	w           *World
	part        part
	reader      *replica // has only the log
	log         *commitlog.Log
	epoch       int32
	clockOffset time.Duration // how far outages have advanced the clocks of the source and the mirror
	stopped     bool
	lost        bool // the source has truncated records, or had an outage
	// txnBatches are the batches of all transactions, with their markers. No trim removes them.
	txnBatches []batch.Batch
}

func newSource(w *World, p part) *source {
	s := &source{w: w, part: p, epoch: []int32{0, 7, 500}[w.rng.IntN(3)]}
	c := w.logConfig(p)
	c.DeleteRetention = sourceRetention
	var err error
	s.log, err = commitlog.Open(commitlog.Options{
		FS: vfs.NewMem(w.rng.Uint64()), Dir: "/source", Topic: p.name, Config: c, Wall: s.now,
	})
	if err != nil {
		panic(err) // an empty disk without faults
	}
	s.reader = &replica{log: s.log, part: p}
	s.must(s.log.TruncateFully(0, []int64{0, 0, 1000, 5 << 30}[w.rng.IntN(4)]))
	s.must(s.log.SetEpoch(s.epoch))
	return s
}

func (s *source) now() time.Time { return startTime.Add(s.w.now + s.clockOffset) }

func (s *source) must(err error) {
	if err != nil {
		s.w.fail("source of %s-%d: %v", s.part.name, s.part.index, err)
	}
}

// run writes until the source is stopped.
func (s *source) run() {
	if s.stopped {
		return
	}
	s.write()
	switch {
	case s.w.chance(0.02):
		s.elect()
	case s.w.chance(0.03):
		s.compact()
	}
	s.w.after(s.w.between(0, 40*time.Millisecond), s.run)
}

// stop ends the writes. The open transactions time out later, as they would with a coordinator.
// Until then, a mirror may be unable to compare its keys, if a truncation has reopened a
// transaction before a gap.
func (s *source) stop() {
	s.stopped = true
	s.w.after(sourceTxnTimeout, s.abortOpenTxns)
}

func (s *source) abortOpenTxns() {
	for _, t := range s.OpenTxns() {
		s.endTxn(t.ProducerID, false)
	}
}

// write appends a batch or a marker of one of the producers. Odd ids are transactional.
func (s *source) write() {
	w, o := s.w, s.w.o.Source
	id := int64(w.rng.IntN(sourceProducers))
	b := batch.BuilderOptions{HasProducer: true, ProducerID: id, Transactional: o.Transactions && id%2 == 1}
	for _, p := range s.log.Producers() {
		if p.ID != id {
			continue
		}
		if p.TxnFirst >= 0 && w.chance(0.3) {
			s.endTxn(id, w.chance(0.6))
			return
		}
		b.BaseSequence = p.LastSequence + 1
	}
	writes := make([]check.Write, 1+w.rng.IntN(3))
	if o.Rebatch {
		b, writes = batch.BuilderOptions{}, writes[:1]
	}
	for i := range writes {
		w.values++
		writes[i].Value = w.values
	}
	s.append(build(b, writes, s.log.Config().Compact), false)
}

func (s *source) endTxn(id int64, commit bool) {
	s.append(batch.EndTxnMarker(batch.TxnMarker{ProducerID: id, Commit: commit, Timestamp: startTime.UnixMilli()}), true)
}

func (s *source) append(b batch.Batch, marker bool) {
	a, err := s.log.Append(b, commitlog.AppendOptions{Epoch: s.epoch, Now: s.now(), Marker: marker})
	s.must(err)
	s.log.SetHighWatermark(a.End)
	if b.Transactional() {
		s.txnBatches = append(s.txnBatches, b)
	}
}

// elect raises the source's leader epoch, sometimes by more than the mirror's epoch is ahead.
func (s *source) elect() {
	s.epoch += []int32{1, 1, 2, 99, 100, 150}[s.w.rng.IntN(6)]
	s.must(s.log.SetEpoch(s.epoch))
}

func (s *source) compact() {
	if s.log.Config().Compact {
		_, err := s.log.Compactor().Run(context.Background(), commitlog.CompactOptions{Now: s.now(), MaxBytes: 1 << 20})
		s.must(errors.Join(s.log.Sync(), err))
	}
}

// trim deletes records, including some that were not mirrored yet. It skips compacted topics,
// because their keys would correctly stay in the mirror.
func (s *source) trim() {
	start, end := s.log.Start(), s.log.End()
	if !s.log.Config().Compact {
		s.must(s.log.AdvanceStartOffset(max(start, end-s.w.rng.Int64N(20))))
	}
}

// truncate simulates an unclean election.
func (s *source) truncate() {
	to := max(s.log.Start(), s.log.TombstoneRemovals().CompactedBelow(), s.log.End()-s.w.rng.Int64N(30))
	s.elect()
	s.must(s.log.TruncateTo(s.epoch, to))
	s.txnBatches = slices.DeleteFunc(s.txnBatches, func(b batch.Batch) bool { return b.BaseOffset() >= s.log.End() })
	s.lost = true
}

// trimmedTxns reports whether the log start has passed a batch of a transaction.
func (s *source) trimmedTxns() bool {
	return len(s.txnBatches) > 0 && s.txnBatches[0].BaseOffset() < s.log.Start()
}

// abortedOffsets returns the offsets of the records of all aborted transactions.
func (s *source) abortedOffsets() map[int64]bool {
	aborted, commits := map[int64]bool{}, map[int64]bool{}
	for _, b := range slices.Backward(s.txnBatches) {
		if m, ok := producer.ParseMarker(b); ok {
			commits[m.ProducerID] = m.Commit
		}
		for offset := b.BaseOffset(); offset < b.NextOffset(); offset++ {
			aborted[offset] = !commits[b.ProducerID()]
		}
	}
	return aborted
}

// outage skips more than delete.retention.ms in one step, during which the source writes and
// compacts.
func (s *source) outage() {
	for range 100 {
		s.write()
	}
	for range 3 {
		s.must(s.log.Sync())
		s.compact()
		s.clockOffset += 2 * sourceRetention
		for range 20 { // a pass needs a new segment
			s.write()
		}
	}
	s.lost = true
}

// check responds to OffsetForLeaderEpoch and ListOffsets as a broker does.
func (s *source) check(q mirror.FollowerRequest) mirror.DivergenceCheckResponse {
	r := mirror.DivergenceCheckResponse{Request: q, Epoch: -1, EpochEnd: -1, Start: s.log.Start(), End: s.log.End()}
	if q.Epoch < 0 {
		return r
	}
	e := s.log.EndOffsetForEpoch(q.Epoch)
	r.Epoch, r.EpochEnd = e.Epoch, e.End
	if e.Epoch < 0 { // older than all its records
		r.Epoch, r.EpochEnd = q.Epoch, r.Start
	}
	return r
}

func (s *source) fetch(q mirror.FollowerRequest) mirror.FetchResponse {
	r := mirror.FetchResponse{Request: q, Start: s.log.Start(), End: s.log.End(), Conclusive: true}
	if r.OutOfRange = q.From < r.Start || q.From > r.End; r.OutOfRange {
		return r
	}
	p, err := s.reader.read(q.From, r.End, s.w.o.FetchBytes)
	s.must(err)
	if s.w.o.Source.Rebatch {
		p = s.rebatch(p)
	}
	r.Records = p
	return r
}

// Read and OpenTxns implement mirror.SourceLog.
func (s *source) Read(from int64, committed bool) (mirror.LogPage, error) {
	return s.reader.page(from, committed, s.w.o.FetchBytes)
}

func (s *source) OpenTxns() []mirror.OpenTxn { return openTxns(s.log) }

// rebatch joins neighbouring batches of one epoch at random.
func (s *source) rebatch(p []byte) (out []byte) {
	var o batch.BuilderOptions
	var run []check.Write
	flush := func() {
		if len(run) > 0 {
			out, run = append(out, build(o, run, false)...), nil
		}
	}
	s.must(eachBatch(p, func(b batch.Batch) error {
		if len(run) == 0 || b.LeaderEpoch() != o.LeaderEpoch || s.w.chance(0.3) {
			flush()
			o = batch.BuilderOptions{BaseOffset: b.BaseOffset(), LeaderEpoch: b.LeaderEpoch()}
		}
		return eachRecord(b, func(_ int64, x rec) error {
			run = append(run, check.Write{Value: x.value})
			return nil
		})
	}))
	flush()
	return out
}

// finalView aborts the open transactions, as the end of a mirror does, and returns what a consumer
// reads.
func (s *source) finalView() keyValueView {
	s.abortOpenTxns()
	t, err := s.reader.readCommitted(s.log.Start(), s.log.Config().Compact)
	s.must(err)
	return t
}

// disturbSource injects a fault into the source cluster.
func (w injector) disturbSource(f Fault) {
	s := w.mirrors[w.parts[w.rng.IntN(len(w.parts))]].source
	switch {
	case s.stopped:
	case f == FaultSourceTrim:
		s.trim()
	case f == FaultSourceTruncate:
		s.truncate()
	case f == FaultSourceOutage:
		s.outage()
	}
}
