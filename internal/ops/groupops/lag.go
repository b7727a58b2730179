package groupops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// GroupPartition is a partition of a topic in which a group has an offset or an assignment.
type GroupPartition struct {
	Topic       string        `json:"topic"`
	Partition   int32         `json:"partition"`
	Committed   *int64        `json:"committed"`
	LeaderEpoch int32         `json:"leader_epoch"`
	Metadata    string        `json:"metadata"`
	CommittedAt *string       `json:"committed_at"` // null: the coordinator does not report it
	Start       *int64        `json:"start"`
	End         *int64        `json:"end"`
	Lag         *int64        `json:"lag"`
	TimeLag     *float64      `json:"time_lag_seconds"`
	Member      *string       `json:"member_id"`
	Client      *string       `json:"client_id"`
	Host        *string       `json:"host"`
	Waiting     *int64        `json:"waiting"` // this and the next two: null unless reported for a share group
	Discarded   *int64        `json:"given_up"`
	WindowFull  *bool         `json:"window_full"`
	exists      bool          // false for an offset left over from a deleted topic
	Rate        *float64      `json:"-"` // records consumed per second between two samples
	at          *lag.Position // nil if the leader has not responded
	upperBound  bool          // Discarded is an upper bound
}

func (p GroupPartition) topicPartition() ops.TopicPartition {
	return ops.TopicPartition{Topic: p.Topic, Partition: p.Partition}
}

// fillPartitions measures each partition of the groups. It returns the groups that have no report from
// their coordinator because ops.ResponseTimeout has passed.
func (m *LagMeter) fillPartitions(ctx context.Context, c ops.Client,
	groups []ConsumerGroup,
) (late []ConsumerGroup, _ error) {
	logs, err := fillRows(ctx, c, groups)
	if err != nil {
		return nil, err
	}
	markChangelogs(ctx, c, groups)
	asking, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	reports := askCoordinators(asking, c, groups)
	timedOut := asking.Err() != nil
	cancel()

	searches := map[offsetKey]*search{} // groups at one offset share a search
	for i := range groups {
		g := &groups[i]
		reported := measuredPartitions(reports[g.ID].Group)
		for _, p := range g.Partitions {
			log, reachable := logs[p.topicPartition()]
			if reachable && !reported[p.topicPartition()] && (!m.TotalsOnly || !g.inChangelog(p)) {
				searches[p.offsetKey()] = newSearch(p.offsetKey().committed, log, m.searches[p.offsetKey()])
			}
		}
	}
	findNextRecords(ctx, c, searches)
	m.searches = searches

	for i := range groups {
		g := &groups[i]
		for j := range g.Partitions {
			p := &g.Partitions[j]
			if s := searches[p.offsetKey()]; s != nil {
				p.setPosition(s.at, c.Now())
			} else if log, ok := logs[p.topicPartition()]; ok {
				p.setPosition(lag.NewPosition(p.offsetKey().committed, log.Start, log.End), c.Now())
			}
		}
		g.mergeCoordinatorReport(reports[g.ID], c.Now())
		if timedOut && reports[g.ID].err != nil {
			late = append(late, *g)
		}
	}
	return late, nil
}

// measuredPartitions returns the partitions in which the coordinator has found the time lag. In the
// others, the client fetches records to measure the time lag itself. That happens with Apache
// Kafka, in a partition without a committed offset, and if the next record has no timestamp or
// exists only in the object store.
func measuredPartitions(report kctlmsg.Group) map[ops.TopicPartition]bool {
	measured := map[ops.TopicPartition]bool{}
	for _, r := range report.Partitions {
		measured[ops.TopicPartition{Topic: r.Topic, Partition: r.Partition}] = hasTimeLag(r)
	}
	return measured
}

// hasTimeLag reports whether the leader has searched for the next record, and has found its age.
func hasTimeLag(r kctlmsg.GroupLag) bool { return r.Next != nil && r.TimeLagMs >= 0 }

// fillRows gives the groups a row for each partition of their topics, and returns the logs of those
// partitions. End offsets are fetched after committed offsets, so that a group which is reading is
// never beyond the end.
func fillRows(ctx context.Context, c ops.Client,
	groups []ConsumerGroup,
) (map[ops.TopicPartition]ops.LogRange, error) {
	if err := fillOffsets(ctx, c, groups); err != nil {
		return nil, err
	}
	topics := map[string]bool{}
	for i := range groups {
		mine := map[string]bool{}
		for _, p := range groups[i].Partitions {
			topics[p.Topic], mine[p.Topic] = true, true
		}
		groups[i].Topics = len(mine)
	}
	if len(topics) == 0 {
		return nil, nil
	}
	logs, counts, err := reachableLogs(ctx, c, slices.Sorted(maps.Keys(topics)))
	if err != nil {
		return nil, err
	}
	for i := range groups {
		groups[i].Partitions = addMissingPartitions(groups[i].Partitions, counts)
	}
	return logs, nil
}

func fillOffsets(ctx context.Context, c ops.Client, groups []ConsumerGroup) (err error) {
	var names []string
	for _, g := range groups {
		if g.Kind != TypeShare {
			names = append(names, g.ID)
		}
	}
	fetched := c.FetchGroupOffsets(ctx, names)
	for i := range groups {
		g := &groups[i]
		f := fetched[g.ID]
		if g.Kind != TypeShare {
			g.Partitions, err = g.partitionsOf(f.Fetched), cmp.Or(f.Err, fetchError(f.Fetched))
		} else {
			g.Partitions, err = sharePartitions(ctx, c, g)
		}
		if err != nil {
			return operr.Wrap("group "+g.ID, err)
		}
	}
	return nil
}

// partitionsOf returns a row for each partition in which g has a committed offset or an assignment.
// A partition of a share group has no single member, and so shows none.
func (g *ConsumerGroup) partitionsOf(fetched kadm.OffsetResponses) []GroupPartition {
	rows := map[ops.TopicPartition]*GroupPartition{}
	fetched.Each(func(o kadm.OffsetResponse) {
		if o.Err == nil && o.At >= 0 {
			rows[ops.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = &GroupPartition{
				Topic: o.Topic, Partition: o.Partition, Committed: &o.At, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata,
			}
		}
	})
	for _, m := range g.Members {
		for _, tp := range m.Assigned {
			if rows[tp] == nil {
				rows[tp] = &GroupPartition{Topic: tp.Topic, Partition: tp.Partition, LeaderEpoch: -1}
			}
			if g.Kind != TypeShare {
				rows[tp].Member, rows[tp].Client, rows[tp].Host = &m.ID, &m.Client, &m.Host
			}
		}
	}
	var out []GroupPartition
	for _, r := range rows {
		out = append(out, *r)
	}
	return out
}

// addMissingPartitions adds a row for each partition of the same topics that has none yet, and
// sorts the rows.
func addMissingPartitions(out []GroupPartition, counts map[string]int32) []GroupPartition {
	have := kadm.TopicsSet{}
	for i, p := range out {
		have.Add(p.Topic, p.Partition)
		out[i].exists = p.Partition < counts[p.Topic]
	}
	for topic := range have {
		for p := range counts[topic] {
			if !have.Lookup(topic, p) {
				out = append(out, GroupPartition{Topic: topic, Partition: p, LeaderEpoch: -1, exists: true})
			}
		}
	}
	slices.SortFunc(out, func(a, b GroupPartition) int { return a.topicPartition().Compare(b.topicPartition()) })
	return out
}

// CaughtUp reports whether the group is known to have consumed all records of the partition.
func (p GroupPartition) CaughtUp() bool { return p.at != nil && p.at.UnreadOrMissedCount() == 0 }

// offsetKey is a group's offset in a partition.
type offsetKey struct {
	ops.TopicPartition
	committed int64
}

func (p GroupPartition) offsetKey() offsetKey {
	return offsetKey{p.topicPartition(), orUnknown(p.Committed)}
}

// setPosition fills in the row's offsets and lag. If Lag is already set, it comes from the broker,
// and excludes the records that a share group has acknowledged out of order.
func (p *GroupPartition) setPosition(at lag.Position, now time.Time) {
	if p.Lag != nil {
		at.Done = max(0, at.OffsetLag()-*p.Lag)
	}
	p.at, p.Start, p.End = &at, &at.Start, &at.End
	p.Lag, p.TimeLag = ifKnown(at.OffsetLag()), secondsIfKnown(at.TimeLagMs(now.UnixMilli()))
	if at.Queue.Known {
		discarded := at.DiscardedRecords(now.UnixMilli())
		p.Waiting, p.Discarded, p.WindowFull = new(at.DelayedCount()), &discarded.Records, &at.Queue.Full
		p.upperBound = discarded.IsUpperBound()
	}
}

// applyReport prefers the coordinator's measurement to this client's, because it needs no
// permission to read the topic, and uses the same clock as the console and the metrics. If the
// coordinator has not found the next record, the result of this client's search is used.
func (p *GroupPartition) applyReport(r kctlmsg.GroupLag, now time.Time) {
	searched := p.at != nil && !p.at.NeedsNextRecordSearch() && r.RewindTo == nil
	queue := lag.NewShareQueue(r.Deferred)
	queue.Discarded = r.Discarded
	if r.End < 0 {
		return
	}
	if searched && queue.Retries == 0 && !hasTimeLag(r) {
		p.at.Queue = queue
		p.setPosition(*p.at, now)
		return
	}
	start := p.Start
	at := lag.NewPosition(*cmp.Or(r.RewindTo, &r.Committed), orUnknown(start), r.End)
	at.Next.Offset, at.Queue = *cmp.Or(r.Next, &at.Next.Offset), queue
	if r.TimeLagMs >= 0 {
		at.Next.Timestamp = now.UnixMilli() - r.TimeLagMs - queue.DelayMs
	}
	p.Committed, p.Lag = ifKnown(r.Committed), ifKnown(r.Lag)
	p.setPosition(at, now)
	p.Start = start
}

func orUnknown(n *int64) int64 { return *cmp.Or(n, new(int64(lag.Unknown))) }

func ifKnown(n int64) *int64 {
	if n < 0 {
		return nil
	}
	return &n
}

func secondsIfKnown(ms int64) *float64 {
	if ms < 0 {
		return nil
	}
	return new(float64(ms) / 1000)
}

// reachableLogs returns log offsets, skipping leaderless partitions and deleted topics. It also returns each topic's partition count.
func reachableLogs(ctx context.Context, c ops.Client,
	topics []string,
) (map[ops.TopicPartition]ops.LogRange, map[string]int32, error) {
	resp, err := c.Metadata(ctx, topics)
	if err != nil {
		return nil, nil, err
	}
	out, counts := map[ops.TopicPartition]ops.LogRange{}, map[string]int32{}
	var names []string
	for _, t := range resp.Topics {
		if t.Topic == nil || t.ErrorCode != 0 {
			continue
		}
		names, counts[*t.Topic] = append(names, *t.Topic), int32(len(t.Partitions))
		for _, g := range logread.PartitionsFromMetadata(t) {
			if g.Leader >= 0 {
				out[g.TopicPartition] = g
			}
		}
	}
	if len(names) == 0 {
		return out, counts, nil
	}
	// Partitions of unresponsive brokers are left out.
	starts, _ := ops.RetryIfBrokerUnreachable(ctx, c, func() (kadm.ListedOffsets, error) {
		return ops.RequestInChunks(ctx, c.Admin.ListStartOffsets, names)
	})
	ends, _ := ops.RequestInChunks(ctx, c.Admin.ListEndOffsets, names)
	for tp, g := range out {
		start, ok := starts.Lookup(tp.Topic, tp.Partition)
		end, ok2 := ends.Lookup(tp.Topic, tp.Partition)
		if !ok || !ok2 || start.Err != nil || end.Err != nil {
			delete(out, tp)
			continue
		}
		g.Start, g.End = start.Offset, end.Offset
		out[tp] = g
	}
	return out, counts, nil
}
