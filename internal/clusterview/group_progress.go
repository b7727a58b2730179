package clusterview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A group's progress is derived by comparing measurements. This needs no timer of its own: the
// history measures the groups once a minute, and each request measures them again. A new
// coordinator starts without samples.

const (
	// progressWindow is the span over which progress is measured. It is a little below the
	// history's interval of a minute, so that each of the history's samples counts.
	progressWindow = 55 * time.Second
	// minSpan is the shortest span for computing a rate. It keeps rates from depending much on when
	// a client commits, by default every 5 seconds.
	minSpan = 30 * time.Second
	// recentRebalances is how long a rebalance counts as recent. It spans several times the default
	// max.poll.interval.ms.
	recentRebalances = time.Hour
)

// progressTracker remembers earlier measurements of the groups that this broker coordinates.
type progressTracker struct {
	mu sync.Mutex
	of map[trackKey]*progressHistory
}

type trackKey struct {
	group string
	topic uuid.UUID
}

type progressHistory struct {
	samples window[sample]
	stalls  stallDetector
	offsets offsetSum
	round   lag.CommitDelayEstimator // for the whole group; stored with its first topic
	since   int64                    // time of the first measurement, in ms
	used    bool                     // measured since the last call of dropUnmeasured
	absence absenceTracker

	commits  window[sample] // only the measurements after a committed offset has advanced
	atCommit progressRates  // derived from commits
}

// progressRates is the result of deriveProgress.
type progressRates struct {
	spanMs, read, arrived int64
	byAge, bySize         float64
}

// offsetSum adds up the committed offsets of a topic.
type offsetSum struct{ partitions, sum int64 }

// sample is one measurement of a group's offsets in a topic.
type sample struct {
	partitions    int
	end, lag      int64
	byAge, bySize float64 // see kctlmsg.RetentionUsage
}

// dropUnmeasured discards the history of the groups that were not measured since the previous call.
func (ts *progressTracker) dropUnmeasured() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	maps.DeleteFunc(ts.of, func(_ trackKey, t *progressHistory) bool {
		unused := !t.used
		t.used = false
		return unused
	})
}

// observe adds a measurement of a group in each of its topics to p, with the values that are
// derived by comparing it with earlier measurements. It returns the updated estimate of the group's
// typical commit delay.
func (ts *progressTracker) observe(p *kctlmsg.GroupProgress, topics []observation) kctlmsg.TypicalCommitDelay {
	if len(topics) == 0 {
		return p.Activity.Habit
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	moved := false
	for i := range topics {
		o := &topics[i]
		t := ts.of[trackKey{p.Group, o.id}]
		if t == nil {
			t = &progressHistory{since: p.AtMs}
			ts.of[trackKey{p.Group, o.id}] = t
			o.backdatePending(p)
		}
		moved = t.observe(p, o) || moved
		p.Topics = append(p.Topics, o.TopicProgress)
	}
	return ts.of[trackKey{p.Group, topics[0].id}].round.Observe(p, moved)
}

// observe records a measurement, and reports whether the group's committed offsets have advanced
// since the previous one.
func (t *progressHistory) observe(p *kctlmsg.GroupProgress, o *observation) (moved bool) {
	t.used, o.WatchedMs = true, p.AtMs-t.since
	moved = o.offsets.partitions == t.offsets.partitions && o.offsets.sum > t.offsets.sum
	t.offsets = o.offsets
	t.stalls.observe(p, o)
	if o.Unmeasured+o.Ahead == 0 {
		t.deriveRates(p, o, moved)
		if o.leftMs != 0 {
			t.absence.observe(o, p.AtMs)
		}
	}
	t.stalls.updateStalled(p, o)
	return moved
}

// deriveRates fills in the rates. For a group that commits rarely, they are accurate only when
// measured from one commit to another.
func (t *progressHistory) deriveRates(p *kctlmsg.GroupProgress, o *observation, moved bool) {
	now := time.UnixMilli(p.AtMs)
	if moved {
		c := *o
		c.deriveProgress(&t.commits, now)
		t.atCommit = progressRates{c.SpanMs, c.Read, c.Arrived, c.ByAge.PerSecond, c.BySize.PerSecond}
	}
	o.deriveProgress(&t.samples, now)
	rare := p.Activity.Habit.WaitMs >= minSpan.Milliseconds()/2
	if rare && o.Subscribed && o.Waiting.Partitions > 0 && o.Stuck.Partitions == 0 {
		r := t.atCommit
		o.SpanMs, o.Read, o.Arrived, o.ByAge.PerSecond, o.BySize.PerSecond = r.spanMs, r.read, r.arrived, r.byAge, r.bySize
	}
}

func (o *observation) deriveProgress(w *window[sample], now time.Time) {
	is := o.sample
	if w.newer.partitions != is.partitions || w.newerAt.Sub(now) > progressWindow { // also if the clock was set back
		*w = window[sample]{is, is, now, now}
	}
	was, span := w.advance(now, progressWindow, is)
	arrived := is.end - was.end
	read := arrived - (is.lag - was.lag)
	if span < minSpan || arrived < 0 || read < 0 { // a log was truncated, or the offsets were reset
		return
	}
	o.SpanMs, o.Read, o.Arrived = span.Milliseconds(), read, arrived
	o.BySize.PerSecond = (is.bySize - was.bySize) / span.Seconds()
	if read > 0 {
		o.ByAge.PerSecond = (is.byAge - was.byAge) / span.Seconds()
	}
}

// observation is one measurement of a group in a topic.
type observation struct {
	kctlmsg.TopicProgress
	sample  sample
	id      uuid.UUID
	offsets offsetSum
	waiting map[int32]pendingOffset
	leftMs  int64 // when an absent group last had a consumer

	positions []Position // shared with the TopicLag
}

// fillProgress fills in the positions and the progress of a group whose probes have been sent.
func (m *Service) fillProgress(s *lagMeasurement, g *groupState) {
	g.Progress.Group, g.Progress.AtMs, g.Progress.Members = g.ID, s.now, g.Members
	if seen := m.view.last().group(g.ID); seen != nil { // only a full view can detect the group's successor
		g.Progress.Replaced = seen.Progress.Replaced && seen.Progress.Activity.LastMs == g.Progress.Activity.LastMs
	}
	var delays time.Duration
	if len(g.sharePartitions) > 0 {
		delays = share.MaxTotalDeliveryDelay(&m.o.Groups.GroupConfig(g.ID).Share)
		g.Progress.Letters = m.checkDeadLetters(s.im, g)
	}
	occupied := len(g.sharePartitions) > 0 && g.locks().AllMembersBusy(g.Members)
	topics := make([]observation, 0, len(g.Topics))
	for i, read := range g.Topics {
		t := g.metadata[i]
		o := &observation{
			id: t.ID, positions: read.Positions,
			Topic: t.Name, Subscribed: read.Members > 0 || g.subscribes(t.Name),
		}
		s.observe(o, g, i)
		if read.Changelog { // it has Positions, but does not count toward the group's progress
			continue
		}
		o.Missed = g.missed[t.Name]
		if len(g.sharePartitions) > 0 {
			o.Queue.Deleted = o.Missed.Records // excludes dismissed losses
			o.Queue.Compacted = m.retentionOf(s, t.Name).Compact
		}
		if occupied && o.Queue.Full == 0 || !o.Subscribed && !g.absent() {
			o.waiting = nil
		}
		g.Progress.Unsure = g.Progress.Unsure || o.Unmeasured > 0 || anyPending(g.probes[i]) ||
			g.absent() && anyPending(s.tails[t])
		if g.absent() {
			o.leftMs, o.ArrivalMs = g.Progress.Activity.LastMs, s.lastArrivalMs(t)
		}
		o.findSlowest(read.Positions)
		if o.Lag > o.Uncommitted || delays > 0 {
			o.setRetentionRisk(m.retentionOf(s, t.Name), delays)
		}
		o.sample.byAge, o.sample.bySize = o.ByAge.Used, o.BySize.Used
		topics = append(topics, *o)
	}
	if commitDelay := m.tracks.observe(&g.Progress, topics); commitDelay != g.Progress.Activity.Habit {
		g.Progress.Activity.Habit = commitDelay
		m.o.Groups.SetTypicalCommitDelay(g.ID, commitDelay)
	}
}

// subscribes reports whether any member subscribes to a topic. The subscriptions of a classic
// group's first members are unknown until they have joined. The result is true meanwhile, so that
// the waiting time of the group's records is not reset.
func (s *groupState) subscribes(topic string) bool {
	joining := len(s.subscribed) == 0 && s.State == group.PreparingRebalance.String()
	return s.Members > 0 && (joining || slices.Contains(s.subscribed, topic))
}

// locks sums up the record locks of a share group across all its topics.
func (s *groupState) locks() (all kctlmsg.AcquisitionLockStats) {
	for _, p := range slices.Concat(s.probes...) {
		if p != nil {
			all.Add(p.found.Queue.Locks)
		}
	}
	return all
}

// checkDeadLetters returns the problem with a share group's dead-letter topic, if there is one.
func (m *Service) checkDeadLetters(im *metadata.Image, g *groupState) kctlmsg.DeadLetterTopic {
	conf := m.o.Groups.GroupConfig(g.ID).Share.DeadLetters
	if conf.Topic == "" {
		return kctlmsg.DeadLetterTopic{}
	}
	_, exists := im.Topic(conf.Topic)
	read := slices.ContainsFunc(g.metadata, func(t *metadata.Topic) bool { return t.Name == conf.Topic })
	return share.CheckDeadLetterTopic(conf, m.o.Set.ConfigLayers(im, conf.Topic), exists, read)
}

// observe fills in a group's positions in one of its Topics, and summarizes them in o.
func (s *lagMeasurement) observe(o *observation, g *groupState, topic int) {
	t, positions := g.metadata[topic], g.Topics[topic].Positions
	o.sample.partitions = len(positions)
	readsUncommitted := false
	for i, log := range s.leaderLogs(t) { // a log is zero if its leader has not reported it
		p := &positions[i]
		if p.Committed.Known() {
			o.offsets = offsetSum{o.offsets.partitions + 1, o.offsets.sum + int64(p.Committed)}
		}
		at, measured := positionOf(p.Committed, log, g.probes[topic][i])
		if stored, ok := g.shareStates[group.TopicPartition{Topic: t.Name, Partition: int32(i)}]; ok {
			at.Done, at.Queue.Discarded = stored.Complete, stored.Discarded
			lost := at.DiscardedRecords(s.now).Deleted
			g.addMissed(t.Name, kctlmsg.MissedRecords{Records: lost.Records, LastMs: lost.LastMs})
		}
		if !measured || g.unreadable {
			o.Unmeasured++
			continue
		}
		p.End, p.Lag, p.TimeLagMs = Count(at.End), Count(at.OffsetLag()), Count(at.TimeLagMs(s.now))
		// A mirrored or restored partition may get its offsets before its records.
		at.AddToProgress(&o.TopicProgress, int32(i), s.now, at.Committed <= log.End || t.Partitions[i].Ingest != nil)
		o.sample.end += at.End - at.Queue.Delayed // a delayed record arrives when it is due
		o.sample.lag += int64(p.Lag) - at.DelayedCount()
		readsUncommitted = readsUncommitted || log.Stable < log.HighWatermark && at.Committed > log.Stable
		if left, ok := g.expiring[group.TopicPartition{Topic: t.Name, Partition: int32(i)}]; ok && at.UnreadCount() > 0 {
			o.ExpiresAtMs = min(s.now+left, cmp.Or(o.ExpiresAtMs, s.now+left))
		}
		if at.UnreadCount() > 0 {
			s.observeUnread(o, metadata.TxnPartition{Topic: t.ID, Partition: int32(i)}, log, at)
		}
	}
	if readsUncommitted {
		o.Held = kctlmsg.LongestStalledPartition{}
		for i := range positions {
			positions[i].Held = false
		}
	}
}

// observeUnread records what may prevent a group from consuming its next record in a partition. It
// leaves the largest number of unread bytes of any partition in BySize.Used.
func (s *lagMeasurement) observeUnread(o *observation, in metadata.TxnPartition, log *replica.LogStats,
	at lag.Position,
) {
	if at.Next.Offset < log.ThrottledBelow {
		o.Throttled++
	}
	held := log.Stable < log.HighWatermark && at.Next.Offset == log.Stable
	if held && at.Next.Found {
		if txn := s.describeOpenTxn(in, at.Next); txn.SinceMs >= 0 {
			addWaitingPartition(&o.Held, txn)
			o.positions[in.Partition].Held = true
		}
	}
	if at.Committed < 0 {
		return
	}
	needed, offset := at.UnreadCount(), at.Committed
	if at.Queue.Retries > 0 { // records under retry hold back the start offset, however far delivery gets
		needed, offset = at.End-at.Committed, at.Next.Offset
	}
	o.BySize.Used = max(o.BySize.Used, float64(log.Size)*float64(needed)/float64(max(1, log.End-log.Start)))
	deliverable := at.IsNextRecordDue() && (!at.Queue.Full || at.Queue.Paused == 0)
	if deliverable || at.Queue.OverdueMs >= lag.LateCommitThresholdMs(kctlmsg.TypicalCommitDelay{}) {
		if o.waiting == nil {
			o.waiting = map[int32]pendingOffset{}
		}
		o.waiting[in.Partition] = pendingOffset{offset: offset, sinceMs: s.now, ageMs: at.TimeLagMs(s.now), held: held}
	}
}

// findSlowest finds the partition with the largest time lag, and the median time lag of the others.
// It considers only partitions with a committed offset.
func (o *observation) findSlowest(positions []Position) {
	if o.TimeLagMs == 0 {
		return
	}
	var lags []int64
	var slowest kctlmsg.LongestStalledPartition
	for i, p := range positions {
		if !p.Committed.Known() || !p.TimeLagMs.Known() {
			continue
		}
		lags = append(lags, int64(p.TimeLagMs))
		if int64(p.TimeLagMs) == o.TimeLagMs && slowest.Partitions == 0 {
			slowest = kctlmsg.LongestStalledPartition{Partitions: 1, Partition: int32(i), Offset: int64(p.Committed)}
		}
	}
	if others := len(lags) - 1; others > 0 {
		slices.Sort(lags)
		o.Slowest, o.OthersTimeLagMs = slowest, lags[(others-1)/2]
	}
}

// describeOpenTxn describes the open transaction that begins at a record. Its start is the later of
// the record's timestamp and the transaction's start time: a producer may set any timestamp, and
// the transaction may have begun in another partition.
func (s *lagMeasurement) describeOpenTxn(in metadata.TxnPartition, first lag.NextRecord) kctlmsg.LongestStalledPartition {
	held := kctlmsg.LongestStalledPartition{Partition: in.Partition, Offset: first.Offset, SinceMs: first.Timestamp}
	if s.openTxns == nil {
		s.openTxns = map[int64]*metadata.Txn{}
		for t := range s.im.ActiveTxns() {
			s.openTxns[t.ProducerID] = t
		}
	}
	if t := s.openTxns[first.Producer]; t != nil && t.HasPartition(in) {
		held.Txn, held.SinceMs = t.ID, max(t.StartedMillis, first.Timestamp)
	}
	return held
}

// retentionOf returns a topic's retention limits. A negative value means no limit.
func (m *Service) retentionOf(s *lagMeasurement, topic string) config.Retention {
	var own string // most topics have the same few settings, and parsing is slow
	if set := s.im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic}); len(set) > 0 {
		own = fmt.Sprintf("%q", set)
	}
	r, ok := s.limits[own]
	if !ok {
		c, err := config.ParseTopic(m.o.Set.ConfigLayers(s.im, topic))
		if r = c.Retention; err != nil || !r.Delete {
			r.Age, r.Bytes = -1, -1
		} else if c.Archive.Tiered {
			r.Bytes = -1 // the leader reports the size of the local part only
		}
		s.limits[own] = r
	}
	return r
}

// setRetentionRisk computes how close the unread records are to the retention limits. It assumes
// that the group is not consuming, until a second measurement shows that it is. For a share group,
// waits is the longest delay of a delivery, which uses up part of the retention time.
func (o *observation) setRetentionRisk(limit config.Retention, waits time.Duration) {
	if limit.Age >= 0 && limit.Age <= waits {
		o.Queue.WaitsMs, o.Queue.RetentionMs = waits.Milliseconds(), limit.Age.Milliseconds()
	}
	if seconds := (limit.Age - waits).Seconds(); seconds > 0 && o.Lag > o.Uncommitted {
		o.ByAge = kctlmsg.RetentionUsage{Used: float64(o.TimeLagMs) / 1000 / seconds, PerSecond: 1 / seconds}
		o.ByAge.Limit = limit.Age.Milliseconds()
	}
	if limit.Bytes > 0 {
		o.BySize.Used, o.BySize.Limit = o.BySize.Used/float64(limit.Bytes), limit.Bytes
	} else {
		o.BySize.Used = 0
	}
}

// rebalancesWithMemberLoss returns the recent rebalances in which the group lost a member.
func rebalancesWithMemberLoss(g *group.Group, now time.Time) (all []kctlmsg.GroupRebalance) {
	for _, r := range g.RebalanceHistory() {
		left := r.Cause == group.CauseMemberLeft && g.Type() != group.TypeShare // leaving a share group does not interrupt other members
		lost := r.Late != "" || left || r.Cause == group.CauseSessionTimeout
		if lost && now.Sub(time.UnixMilli(r.Started)) < recentRebalances {
			all = append(all, RebalanceToMessage(r))
		}
	}
	return all
}

// RebalanceToMessage converts a rebalance for kctl.
func RebalanceToMessage(r group.Rebalance) kctlmsg.GroupRebalance {
	return kctlmsg.GroupRebalance{
		Generation: r.Generation, Cause: string(r.Cause), Member: r.Member, Reason: r.Reason, StartedMs: r.Started,
		TookMs: r.Took.Milliseconds(), Members: r.Members, Removed: r.Removed, Late: r.Late,
	}
}
