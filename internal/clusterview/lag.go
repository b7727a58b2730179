package clusterview

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	// stepTimeout bounds each step of a measurement that asks other brokers.
	stepTimeout = 2 * time.Second
	// probeBatch is the maximum number of probes in one request to a leader. It is small because
	// the leader reads the records from disk, and the request shares a connection with heartbeats.
	probeBatch = 256
	// maxDirectTopics is the maximum number of topics for which a request for log end offsets reads
	// the logs directly. In a large cluster, requests with more topics share one read of all logs.
	maxDirectTopics = 20
	// sharedReadDelay is how long a shared read of log end offsets is delayed, so that it can also
	// serve the requests of the other group coordinators.
	sharedReadDelay = 60 * time.Millisecond
)

// leaderLogStats holds the statistics of the leaders' logs, by topic and partition.
type leaderLogStats map[uuid.UUID][]replica.LogStats

// serveLogEnds returns log end offsets that were read after the request arrived. For a view of a
// large cluster, all coordinators request most topics at about the same time, so they share one
// read.
func (m *Service) serveLogEnds(ctx context.Context, topics []uuid.UUID) (leaderLogStats, error) {
	led, im := make(leaderLogStats, len(topics)), m.o.Set.Image()
	if len(topics) > maxDirectTopics && im.PartitionCount() >= largeClusterPartitions {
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

func (m *Service) readAllLogEnds(ctx context.Context, _ time.Time) (*leaderLogStats, time.Time) {
	timeutil.Sleep(ctx.Done(), sharedReadDelay)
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

// probeKey identifies a probe: the offset from which a group reads a partition, in one leader
// epoch.
type probeKey struct {
	topic       uuid.UUID
	partition   int32
	epoch       metadata.LeaderEpoch
	offset      int64
	unseenEpoch int32 // see coordinator.UnreadLeaderEpoch; 0 if the log has no such records

	shareGroup  string // see kctlmsg.LagQuery
	resetMs     int64
	dismissedMs int64
	awaitingDLQ int64
}

// probe is a request to a partition's leader for the first record at or after an offset, together
// with its result. All groups with the same probeKey share one probe.
type probe struct {
	probeKey
	found     lag.Position
	completed bool
	// stable is the log's last stable offset before the request, and size its size when last seen.
	stable, size int64
}

type probes map[probeKey]*probe

func anyPending(all []*probe) bool {
	return slices.ContainsFunc(all, func(p *probe) bool { return p != nil && !p.completed })
}

// isValid reports whether the probe's result is still correct for the log. It may be outdated if
// records have arrived where there were none, if the record's transaction has ended, or after a
// compaction. A share group's result is never reused, because its pending records change with time
// alone.
func (p *probe) isValid(log *replica.LogStats) bool {
	next := p.found.Next
	switch {
	case !p.completed || !log.Leads || log.Size < p.size || p.shareGroup != "":
		return false
	case next.Found:
		return next.Offset < p.stable || log.Stable == p.stable
	case p.found.NeedsNextRecordSearch(): // a search that has reached its limit is expensive to repeat
		return next.Offset > p.offset && log.Size == p.size
	}
	return next.Offset >= log.HighWatermark
}

// lagMeasurement computes the lag of many groups from one reading of the leaders' logs.
type lagMeasurement struct {
	im          *metadata.Image
	now         int64
	ends        map[metadata.BrokerID]leaderLogStats
	logs        map[*metadata.Topic][]*replica.LogStats // filled on demand
	tails       map[*metadata.Topic][]*probe            // see queueTailProbes
	failed      failures
	known, used probes                      // the probes of the last measurement, and of this one
	limits      map[string]config.Retention // keyed by a topic's own settings; filled on demand
	openTxns    map[int64]*metadata.Txn     // open transactions by producer id; filled on demand
}

// measureLag fills in the lag of groups. It reads the log ends after the committed offsets, so that
// a lag is never too small. It returns the probes that it used; the caller passes them in next
// time, so that an idle group costs no further disk read.
func (m *Service) measureLag(ctx context.Context, im *metadata.Image, groups []*groupState, known probes) probes {
	m.readShareOffsets(ctx, groups)
	topics := map[uuid.UUID]bool{}
	for _, g := range groups {
		for _, t := range g.metadata {
			topics[t.ID] = true
		}
	}
	s := lagMeasurement{
		im: im, now: m.o.Wall().UnixMilli(), known: known, used: make(probes, len(known)),
		limits: map[string]config.Retention{}, tails: map[*metadata.Topic][]*probe{},
		logs: make(map[*metadata.Topic][]*replica.LogStats, len(topics)),
	}
	if len(topics) > 0 {
		s.ends, s.failed = endsCall.broadcast(ctx, m, im, slices.Collect(maps.Keys(topics)))
	}
	for _, g := range groups {
		s.queueProbes(g, m.resumeOffsets(&s, g))
	}
	m.sendProbes(ctx, im, s.used)
	for _, g := range groups {
		m.markChangelogs(&s, g)
		m.fillProgress(&s, g)
		g.totalLag()
	}
	return s.used
}

func (m *Service) readShareOffsets(ctx context.Context, groups []*groupState) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for _, g := range groups {
		if len(g.sharePartitions) == 0 {
			continue
		}
		lags, err := m.o.Groups.ShareStartOffsets(ctx, g.ID, g.sharePartitions)
		g.unreadable, g.shareStates = err != nil, map[group.TopicPartition]coordinator.Lag{}
		for _, l := range lags {
			g.setCommitted(l.Topic, l.Partition, l.Offset)
			if s, ms := l.Discarded.Deleted, g.Progress.Activity.DismissedMs; s.Records > 0 && s.LastMs <= ms {
				l.DismissedMs, l.Discarded.Deleted.Records = ms, 0
			}
			g.shareStates[group.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = l
		}
	}
}

// resumeOffsets lowers each offset from an earlier leader epoch to the offset at which OffsetFetch
// would let the group resume. It returns, by partition, the first epoch that the group has not
// read, if the log has records from that epoch onward; those records may lie below the committed
// offset. It does not open idle logs.
func (m *Service) resumeOffsets(s *lagMeasurement, g *groupState) map[group.TopicPartition]int32 {
	unseen := map[group.TopicPartition]int32{}
	for _, o := range g.oldEpochOffsets {
		t, _ := s.im.Topic(o.Topic)
		log, epoch := s.leaderLogs(t)[o.Partition], coordinator.UnreadLeaderEpoch(&o.Offset)
		if log.LastEpoch >= epoch {
			unseen[o.TopicPartition] = epoch
		} else if log.HighWatermark == o.Offset.Offset {
			continue
		}
		g.setCommitted(o.Topic, o.Partition, m.o.Groups.ResumeOffset(o.Partition, &o.Offset))
	}
	return unseen
}

func (s *lagMeasurement) queueProbes(g *groupState, unseen map[group.TopicPartition]int32) {
	g.probes = make([][]*probe, len(g.metadata))
	for j, t := range g.metadata {
		if g.absent() {
			s.queueTailProbes(t)
		}
		g.probes[j] = make([]*probe, len(t.Partitions))
		for i, log := range s.leaderLogs(t) {
			tp := group.TopicPartition{Topic: t.Name, Partition: int32(i)}
			g.probes[j][i] = s.probeFor(t.Partitions[i].Leader, log, probeKey{
				topic: t.ID, partition: tp.Partition, epoch: t.Partitions[i].LeaderEpoch,
				offset: int64(g.Topics[j].Positions[i].Committed), unseenEpoch: unseen[tp],
				shareGroup: g.shareStates[tp].ShareGroup, resetMs: g.shareStates[tp].ResetMs,
				dismissedMs: g.shareStates[tp].DismissedMs, awaitingDLQ: g.shareStates[tp].AwaitingDLQ,
			})
		}
	}
}

// probeFor returns the probe for a group's offset, or nil if the leader need not be asked.
func (s *lagMeasurement) probeFor(leader metadata.BrokerID, log *replica.LogStats, at probeKey) *probe {
	if log.Leads && at.shareGroup == "" {
		at.offset = max(at.offset, log.Start)
		if at.offset >= log.HighWatermark && at.unseenEpoch == 0 {
			return nil
		}
	} else if !log.Leads {
		return nil
	}
	p := s.used[at]
	if p == nil {
		if p = s.known[at]; p == nil || !p.isValid(log) {
			p = &probe{probeKey: at, stable: log.Stable}
		}
		s.used[at], p.size = p, log.Size
	}
	return p
}

// positionOf combines a group's committed offset with the leader's log statistics and the probe,
// which may be nil. It returns false if the leader has not responded.
func positionOf(committed Count, log *replica.LogStats, p *probe) (lag.Position, bool) {
	at := lag.NewPosition(int64(committed), log.Start, log.HighWatermark)
	switch {
	case p == nil || !p.completed:
		return at, log.Leads && (p == nil || at.NeedsNextRecordSearch() && p.shareGroup == "")
	case !log.Leads:
		return p.found, true
	}
	at.Committed, at.Next, at.Queue = min(at.Committed, p.found.Committed), p.found.Next, p.found.Queue
	return at, true
}

// sendProbes queries each leader on its own goroutine, so that a slow leader does not delay the
// others.
func (m *Service) sendProbes(ctx context.Context, im *metadata.Image, all probes) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	byLeader := map[metadata.BrokerID][]*probe{}
	for _, p := range all {
		if p.completed {
			continue
		}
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

func (m *Service) sendBatch(ctx context.Context, im *metadata.Image, batch []*probe) {
	lags := make([]coordinator.Lag, len(batch))
	for i, p := range batch {
		t, _ := im.TopicByID(p.topic)
		lags[i].LagQuery = coordinator.LagQuery{
			Topic: t.Name, Partition: p.partition, Offset: p.offset, UnseenEpoch: p.unseenEpoch,
			ShareGroup: p.shareGroup, ResetMs: p.resetMs, DismissedMs: p.dismissedMs, AwaitingDLQ: p.awaitingDLQ,
		}
	}
	m.o.Groups.MeasureLags(ctx, lags)
	for i, p := range batch {
		p.found, p.completed = lags[i].Position(), lags[i].Known
	}
}

// markChangelogs fills in TopicLag.Offsets, and marks the changelog topics, which are excluded from
// the group's lag.
func (m *Service) markChangelogs(s *lagMeasurement, g *groupState) {
	inGroup := 0
	for i := range g.Topics {
		t := &g.Topics[i]
		for _, p := range t.Positions {
			t.Offsets += oneIf(p.Committed.Known())
		}
		inGroup += t.Offsets
	}
	for i := range g.Topics {
		t := &g.Topics[i]
		use := lag.TopicUsage{
			Name: t.Topic, Compacted: true, Share: len(g.sharePartitions) > 0, OffsetsInTopic: t.Offsets, OffsetsInGroup: inGroup,
		}
		t.Changelog = use.IsChangelog() && m.retentionOf(s, t.Topic).Compact // last, because it is costly
	}
}

func (g *Group) totalLag() {
	for i := range g.Topics {
		t := &g.Topics[i]
		if t.Changelog {
			continue
		}
		var offsets, ages lag.Aggregate
		for _, p := range t.Positions {
			t.Lag = t.Lag.Plus(p.Lag)
			offsets.Add(int64(p.Lag))
			if lag.CountsInTimeLag(p.Committed.Known(), g.Members, t.Offsets) {
				t.TimeLagMs = t.TimeLagMs.Max(p.TimeLagMs)
				ages.Add(int64(p.TimeLagMs))
			}
			if p.Committed.Known() {
				t.OffsetSum, t.CommittedLag = t.OffsetSum+p.Committed, t.CommittedLag.Plus(p.Lag)
			}
		}
		t.MeasuredLag, t.MeasuredTimeLagMs = Count(offsets.Sum()), Count(ages.Max())
		g.Lag, g.TimeLagMs = g.Lag.Plus(t.Lag), g.TimeLagMs.Max(t.TimeLagMs)
	}
}
