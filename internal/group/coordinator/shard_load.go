package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/batch"
)

// loadRetryDelay is how long after a failed load the next one starts.
const loadRetryDelay = time.Second

var errSlowLoad = errors.New("the partition is still being read, or its latest records " +
	"have not reached enough replicas")

// load replays the partition and activates the shard. It retries until the leadership ends.
func (s *shard) load(ctx context.Context) {
	work := taskhealth.Task{Kind: taskhealth.KindGroupCoordinator, Topic: OffsetsTopic, Partition: s.part.Index()}
	work.Owner = taskhealth.OwnerWhile(func() bool { return !s.leaderEpochEnded() })
	defer s.c.failures.Report(work, nil)
	firstAttempt := work // groups also wait during the first attempt, before any failure
	firstAttempt.Grace = taskhealth.FailoverGrace
	s.c.failures.Report(firstAttempt, errSlowLoad)
	for {
		err := s.loadOnce(ctx)
		s.c.failures.Report(firstAttempt, nil)
		if err == nil || ctx.Err() != nil || s.leaderEpochEnded() {
			return
		}
		s.c.failures.Report(work, err)
		s.c.metrics.loadFailures.Inc()
		s.c.logger.Error("cannot load an offsets topic partition, so its groups are unavailable; will retry",
			"topic", OffsetsTopic, "partition", s.part.Index(), "err", err)
		if !timeutil.Sleep(ctx.Done(), loadRetryDelay) {
			return
		}
	}
}

// leaderEpochEnded reports whether the shard's leader epoch has ended.
func (s *shard) leaderEpochEnded() bool {
	leader, epoch := s.part.Leader()
	return leader != s.c.self || epoch != s.epoch || s.part.IsRemoved()
}

func (s *shard) loadOnce(ctx context.Context) error {
	ends, err := s.part.OffsetBounds(s.epoch)
	if err != nil {
		return err
	}
	// This log contains everything that the previous leader acknowledged. Wait until the new high watermark has passed it.
	if err := s.part.WaitCommitted(ctx, s.epoch, ends.End); err != nil {
		return err
	}
	if err := s.c.loading.Acquire(ctx); err != nil {
		return err
	}
	defer s.c.loading.Release()
	began := time.Now()
	l := newLoader(s.c.groups)
	defer l.reader.Close()
	if err := s.part.ScanCommitted(ctx, s.epoch, ends.Start, ends.End, s.c.conf.LoadBufferBytes, l.batch); err != nil {
		return err
	}
	s.activate(l.groups)
	s.syncPartitionCounts(nil)
	s.findDeletedTopics()
	s.c.metrics.observeLoad(time.Since(began), l.records)
	if l.corrupt > 0 {
		s.c.logger.Warn("skipped unreadable group records; some committed offsets or group state may be lost",
			"topic", OffsetsTopic, "partition", s.part.Index(), "records", l.corrupt)
	}
	s.c.logger.Debug("groups of a partition are loaded", "partition", s.part.Index(), "epoch", int32(s.epoch),
		"groups", len(l.groups), "records", l.records)
	return nil
}

// activate starts the groups that were loaded. From then on the shard serves requests.
func (s *shard) activate(groups map[string]*group.Group) {
	now := s.c.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.phase != phaseLoading {
		return
	}
	s.mu.phase = phaseActive
	for _, g := range groups {
		g.ResumeAsCoordinator(now)
		if g.IsRemovable() {
			continue
		}
		e := s.addLocked(g)
		for _, producer := range g.ProducersWithPendingOffsets() {
			s.mu.pending.add(producer, e)
		}
		if when, ok := g.NextDeadline(); ok {
			s.mu.due.set(e, when)
		}
	}
	s.updateDeadlineLocked()
}

// maxRecordBytes limits the decompressed size of a batch in __consumer_offsets.
const maxRecordBytes = 128 << 20

// loader replays the log of a partition of __consumer_offsets into groups.
type loader struct {
	conf    *group.Config
	keep    func(group.Record) bool // nil: all
	groups  map[string]*group.Group
	open    map[int64][]*group.Group // by producer id: the groups with offsets in its open transaction
	reader  *batch.Reader
	records int
	corrupt int
}

func newLoader(conf *group.Config) *loader {
	return &loader{
		conf: conf, groups: map[string]*group.Group{}, open: map[int64][]*group.Group{},
		reader: batch.NewReader(maxRecordBytes),
	}
}

// ReadOffsets returns one topic's committed offsets by group. It reads them from a partition of
// __consumer_offsets that is stored outside this broker's logs. scan must call its argument with
// each batch, in order.
func ReadOffsets(topic *metadata.Topic, scan func(func(batch.Batch) error) error,
) (map[string][]group.CommittedOffset, error) {
	l := newLoader(&group.Config{})
	defer l.reader.Close()
	l.keep = func(r group.Record) bool {
		o, ok := r.(*group.OffsetRecord)
		return ok && o.Topic == topic.Name
	}
	if err := scan(l.batch); err != nil {
		return nil, err
	}
	found := map[string][]group.CommittedOffset{}
	for id, g := range l.groups {
		for _, o := range g.Offsets() {
			if OffsetBelongsToTopic(topic, &o.Offset) {
				found[id] = append(found[id], o)
			}
		}
	}
	return found, nil
}

func (l *loader) batch(b batch.Batch) error {
	if b.Control() {
		return l.replayTxnMarker(b)
	}
	if err := l.reader.Reset(b); err != nil {
		return err
	}
	for l.reader.Next() {
		r := l.reader.Record()
		rec, err := group.DecodeRecord(r.Key, r.Value)
		var unknown *group.UnknownTypeError
		switch {
		case errors.As(err, &unknown): // a record of a group type that is not served
		case err != nil:
			l.corrupt++
		case l.keep != nil && !l.keep(rec):
		case b.Transactional():
			l.applyTxn(b.ProducerID(), rec)
		default:
			l.apply(rec)
		}
	}
	return l.reader.Err()
}

// replayTxnMarker applies or discards the pending offsets of a transaction.
func (l *loader) replayTxnMarker(b batch.Batch) error {
	kind, _, err := batch.ParseControl(b)
	if !kind.EndsTxn() { // corrupt, or emptied by compaction
		return err
	}
	for _, g := range l.open[b.ProducerID()] {
		g.EndTxn(b.ProducerID(), kind == batch.ControlCommit)
	}
	delete(l.open, b.ProducerID())
	return nil
}

func (l *loader) apply(r group.Record) {
	l.records++
	if id := r.GroupID(); !r.Tombstone() || l.groups[id] != nil {
		l.group(id).Apply(r)
	}
}

func (l *loader) applyTxn(producer int64, r group.Record) {
	l.records++
	g := l.group(r.GroupID())
	g.ApplyTxn(producer, r)
	l.open[producer] = append(l.open[producer], g)
}

// group returns the group with this id, and creates it on first use.
func (l *loader) group(id string) *group.Group {
	g := l.groups[id]
	if g == nil {
		g = group.New(id, l.conf)
		l.groups[id] = g
	}
	return g
}
