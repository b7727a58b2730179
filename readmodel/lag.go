package readmodel

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/coordinator"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/uuid"
)

const (
	// stepTimeout bounds each step of a measurement that asks other brokers.
	stepTimeout = 2 * time.Second
	// probeBatch is the most records that one request asks a leader about. It is small because the
	// leader reads them from disk, and the request shares a connection with heartbeats.
	probeBatch = 256
	// fewTopics is the most topics for which a request for log end offsets reads the logs by
	// itself. Larger requests share one read of all logs.
	fewTopics = 20
	// endsPause is how long a shared read of log end offsets is delayed, so that it can serve the
	// other group coordinators' requests too.
	endsPause = 60 * time.Millisecond
)

// leaderLogStats holds the statistics of the leaders' logs, by topic and partition.
type leaderLogStats map[uuid.UUID][]replica.LogStats

// serveLogEnds reads the log ends at some time after the request has arrived. For a view of a large
// cluster, all coordinators ask for most topics at about the same time, and share one reading.
func (m *Model) serveLogEnds(ctx context.Context, topics []uuid.UUID) (leaderLogStats, error) {
	led, im := make(leaderLogStats, len(topics)), m.o.Set.Image()
	if len(topics) > fewTopics && im.PartitionCount() >= manyPartitions {
		all, err := m.ends.computedAfter(ctx, time.Now())
		if err != nil {
			return nil, err
		}
		for _, id := range topics {
			led[id] = (*all)[id]
		}
		return led, nil
	}
	for _, id := range topics {
		if t, ok := im.TopicByID(id); ok {
			led[id] = replica.LeaderStats(m.o.Set, t)
		}
	}
	return led, nil
}

func (m *Model) readAllLogEnds(ctx context.Context, _ time.Time) (*leaderLogStats, time.Time) {
	tick.Sleep(ctx.Done(), endsPause)
	at, led := time.Now(), leaderLogStats{}
	for t := range m.o.Set.Image().Topics() {
		led[t.ID] = replica.LeaderStats(m.o.Set, t)
	}
	return &led, at
}

// ledBy yields the statistics of the logs that a broker leads according to both its own report and
// the metadata.
func ledBy(id metadata.BrokerID, t *metadata.Topic, logs []replica.LogStats) iter.Seq[*replica.LogStats] {
	return func(yield func(*replica.LogStats) bool) {
		for i := range logs {
			l := &logs[i]
			if l.Leads && uint(l.Index) < uint(len(t.Partitions)) && t.Partitions[l.Index].Leader == id && !yield(l) {
				return
			}
		}
	}
}

// leaderLogs returns a topic's logs by partition. Leads is false where the leader has not reported.
func (s *lagMeasurement) leaderLogs(t *metadata.Topic) []*replica.LogStats {
	logs := s.logs[t]
	if logs == nil {
		logs = slices.Repeat([]*replica.LogStats{{}}, len(t.Partitions))
		for id, led := range s.ends {
			for l := range ledBy(id, t, led[t.ID]) {
				logs[l.Index] = l
			}
		}
		s.logs[t] = logs
	}
	return logs
}

// recordID identifies a record. Below the high watermark, a record does not change within a leader
// epoch.
type recordID struct {
	topic     uuid.UUID
	partition int32
	epoch     metadata.LeaderEpoch
	offset    Count
}

// recordHeader is what a record's batch header says about the record.
type recordHeader struct {
	written  int64 // in milliseconds since 1970
	producer int64 // -1: none, or not known
	marker   bool
}

// timestamps caches the recordHeader of records.
type timestamps map[recordID]recordHeader

// recordProbe is a request to a partition's leader about one record, with the positions that wait
// for the answer.
type recordProbe struct {
	recordID
	coordinator.Distance
	positions []*Position
}

// lagMeasurement computes the lag of many groups from one reading of the leaders' logs.
type lagMeasurement struct {
	im          *metadata.Image
	now         int64
	ends        map[metadata.BrokerID]leaderLogStats
	logs        map[*metadata.Topic][]*replica.LogStats // filled on demand
	failed      failures
	known, used timestamps
	probes      map[recordID]*recordProbe
	anyOpen     bool                        // a partition has an open transaction
	limits      map[string]config.Retention // by a topic's own settings; filled on demand
	busy        map[int64]*metadata.Txn     // open transactions by producer id; filled on demand
}

// measureLag fills in the lag of groups. It reads the log ends after the committed offsets, so that
// a lag is never too small. It returns the record timestamps that it used; the caller passes them
// in next time, so that an idle group costs no further disk read.
func (m *Model) measureLag(ctx context.Context, im *metadata.Image, groups []*groupState, known timestamps) timestamps {
	m.readShareOffsets(ctx, groups)
	topics := map[uuid.UUID]bool{}
	for _, g := range groups {
		for _, t := range g.metadata {
			topics[t.ID] = true
		}
	}
	s := lagMeasurement{
		im: im, now: m.o.Wall().UnixMilli(), known: known, used: make(timestamps, len(known)),
		probes: map[recordID]*recordProbe{}, limits: map[string]config.Retention{},
		logs: make(map[*metadata.Topic][]*replica.LogStats, len(topics)),
	}
	if len(topics) > 0 {
		s.ends, s.failed = endsCall.askAll(ctx, m, im, slices.Collect(maps.Keys(topics)))
	}
	for _, g := range groups {
		for i, t := range g.metadata {
			s.measureTopicLag(g, t, g.Topics[i])
		}
	}
	m.sendProbes(ctx, im, s.probes)
	for _, p := range s.probes {
		s.applyProbeResult(p)
	}
	for _, g := range groups {
		g.totalLag()
		m.fillProgress(&s, g)
	}
	return s.used
}

func (m *Model) readShareOffsets(ctx context.Context, groups []*groupState) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for _, g := range groups {
		if len(g.shared) == 0 {
			continue
		}
		lags, err := m.o.Groups.ShareLags(ctx, g.ID, g.shared)
		g.unreadable, g.complete = err != nil, map[group.TopicPartition]Count{}
		for _, l := range lags {
			i, ok := slices.BinarySearchFunc(g.Topics, l.Topic, func(t TopicLag, name string) int { return cmp.Compare(t.Topic, name) })
			if ok {
				g.Topics[i].setCommitted(l.Partition, l.Offset)
				g.complete[group.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = Count(l.Complete)
			}
		}
	}
}

func (s *lagMeasurement) measureTopicLag(g *groupState, t *metadata.Topic, lag TopicLag) {
	if g.unreadable {
		return
	}
	for i, log := range s.leaderLogs(t) {
		p, meta := &lag.Positions[i], &t.Partitions[i]
		next := recordID{t.ID, int32(i), meta.LeaderEpoch, p.Committed}
		if !log.Leads {
			if errors.Is(s.failed[meta.Leader], ErrOldRelease) { // an older broker gives its log end only in a probe's response
				s.queueProbe(next, p)
			}
			continue
		}
		p.setLag(Count(log.Start), Count(log.HighWatermark))
		p.Lag = max(0, p.Lag-g.complete[group.TopicPartition{Topic: t.Name, Partition: int32(i)}])
		next.offset = max(next.offset, Count(log.Start))
		if p.Lag == 0 {
			p.TimeLagMs = 0
		} else {
			s.lookUpTime(next, p)
		}
		if log.Stable < log.HighWatermark {
			s.anyOpen = true
			if int64(next.offset) == log.Stable-1 { // perhaps only a marker lies between
				next.offset++
				s.lookUpTime(next, &Position{End: p.End, Lag: 1})
			}
		}
	}
}

// lookUpTime finds a record's timestamp, and from it a position's time lag.
func (s *lagMeasurement) lookUpTime(at recordID, p *Position) {
	if h, ok := s.known[at]; ok {
		s.setTimeLag(p, at, h)
	} else {
		s.queueProbe(at, p)
	}
}

// setLag sets a position's end and its lag. An offset beyond the end is left over from a truncated
// or recreated log.
func (p *Position) setLag(start, end Count) {
	if p.Committed.Known() {
		start = p.Committed
	}
	p.End = end
	if start.Known() {
		p.Lag = max(0, end-start)
	}
}

func (s *lagMeasurement) setTimeLag(p *Position, of recordID, h recordHeader) {
	s.used[of], p.TimeLagMs = h, Count(max(0, s.now-h.written)) // a producer's clock may be ahead
}

func (s *lagMeasurement) queueProbe(at recordID, p *Position) {
	if s.probes[at] == nil {
		s.probes[at] = &recordProbe{recordID: at}
	}
	s.probes[at].positions = append(s.probes[at].positions, p)
}

func (s *lagMeasurement) applyProbeResult(a *recordProbe) {
	if !a.Known {
		return
	}
	for _, p := range a.positions {
		if !p.End.Known() {
			p.setLag(Count(*cmp.Or(a.Start, new(int64(Unknown)))), Count(a.End))
		}
		if p.Lag == 0 {
			p.TimeLagMs = 0
		} else if p.Lag.Known() && a.Timestamp >= 0 {
			s.setTimeLag(p, a.recordID, recordHeader{a.Timestamp, *cmp.Or(a.Producer, new(int64(-1))), a.Marker})
		}
	}
}

// sendProbes asks each leader on a goroutine of its own, so that a slow one does not hold up the others.
func (m *Model) sendProbes(ctx context.Context, im *metadata.Image, probes map[recordID]*recordProbe) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	byLeader := map[metadata.BrokerID][]*recordProbe{}
	for _, p := range probes {
		t, _ := im.TopicByID(p.topic)
		leader := t.Partitions[p.partition].Leader
		byLeader[leader] = append(byLeader[leader], p)
	}
	var wg sync.WaitGroup
	for _, list := range byLeader {
		wg.Go(func() {
			for batch := range slices.Chunk(list, probeBatch) {
				if ctx.Err() == nil {
					m.sendBatch(ctx, im, batch)
				}
			}
		})
	}
	wg.Wait()
}

func (m *Model) sendBatch(ctx context.Context, im *metadata.Image, batch []*recordProbe) {
	lags := make([]coordinator.Lag, len(batch))
	for i, p := range batch {
		t, _ := im.TopicByID(p.topic)
		lags[i].Place = coordinator.Place{Topic: t.Name, Partition: p.partition, Offset: int64(p.offset)}
	}
	m.o.Groups.MeasureAll(ctx, lags)
	for i, p := range batch {
		p.Distance = lags[i].Distance
	}
}

func (g *Group) totalLag() {
	for i := range g.Topics {
		t := &g.Topics[i]
		t.MeasuredLag, t.MeasuredTimeLagMs = Unknown, Unknown
		for _, p := range t.Positions {
			t.Lag, t.TimeLagMs = t.Lag.Plus(p.Lag), t.TimeLagMs.Max(p.TimeLagMs)
			if p.Lag.Known() {
				t.MeasuredLag, t.MeasuredTimeLagMs = max(0, t.MeasuredLag)+p.Lag, max(t.MeasuredTimeLagMs, p.TimeLagMs)
			}
			if p.Committed.Known() {
				t.Offsets, t.OffsetSum, t.CommittedLag = t.Offsets+1, t.OffsetSum+p.Committed, t.CommittedLag.Plus(p.Lag)
			}
		}
		g.Lag, g.TimeLagMs = g.Lag.Plus(t.Lag), g.TimeLagMs.Max(t.TimeLagMs)
	}
}
