package groupops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/logread"
)

// GroupPartition is a partition of a topic in which a group has an offset or an assignment.
type GroupPartition struct {
	Topic       string   `json:"topic"`
	Partition   int32    `json:"partition"`
	Committed   *int64   `json:"committed"`
	LeaderEpoch int32    `json:"leader_epoch"`
	Metadata    string   `json:"metadata"`
	CommittedAt *string  `json:"committed_at"` // null: the coordinator does not tell
	Start       *int64   `json:"start"`
	End         *int64   `json:"end"`
	Lag         *int64   `json:"lag"`
	TimeLag     *float64 `json:"time_lag_seconds"`
	Member      *string  `json:"member_id"`
	Client      *string  `json:"client_id"`
	Host        *string  `json:"host"`
	exists      bool     // false for an offset left over from a deleted topic
	Rate        *float64 `json:"-"` // records consumed per second between two samples
}

func (p GroupPartition) topicPartition() ops.TopicPartition {
	return ops.TopicPartition{Topic: p.Topic, Partition: p.Partition}
}

// fillPartitions fetches committed offsets, end offsets and the age of the next record. End offsets are fetched second, so lag is never
// negative. An offset beyond the end (truncated log, recreated topic) counts as no lag.
func fillPartitions(ctx context.Context, c ops.Client, groups []ConsumerGroup) error {
	if err := fillOffsets(ctx, c, groups); err != nil {
		return err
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
		return nil
	}
	logs, counts, err := reachableLogs(ctx, c, slices.Sorted(maps.Keys(topics)))
	if err != nil {
		return err
	}
	oldest := map[nextRecord]time.Time{}
	for i := range groups {
		groups[i].Partitions = addMissingPartitions(groups[i].Partitions, counts)
		for j := range groups[i].Partitions {
			p := &groups[i].Partitions[j]
			p.measureLag(logs)
			if p.Lag != nil && *p.Lag > 0 {
				oldest[p.next()] = time.Time{}
			}
		}
	}
	fillTimestamps(ctx, c, logs, oldest)
	for i := range groups {
		for j := range groups[i].Partitions {
			groups[i].Partitions[j].setTimeLag(oldest, c.Now())
		}
	}
	return nil
}

func fillOffsets(ctx context.Context, c ops.Client, groups []ConsumerGroup) (err error) {
	var names []string
	for _, g := range groups {
		if g.Kind != Share {
			names = append(names, g.ID)
		}
	}
	fetched := c.Admin.FetchManyOffsets(ctx, names...)
	for i := range groups {
		g := &groups[i]
		f := fetched[g.ID]
		if g.Kind != Share {
			g.Partitions, err = g.partitionsOf(f.Fetched), cmp.Or(f.Err, fetchError(f.Fetched))
		} else {
			g.Partitions, err = sharePartitions(ctx, c, g)
		}
		if err != nil {
			return fault.About("group "+g.ID, err)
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
			if g.Kind != Share {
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

func (p *GroupPartition) measureLag(logs map[ops.TopicPartition]ops.PartitionLog) {
	g, ok := logs[p.topicPartition()]
	if !ok {
		return
	}
	p.Start, p.End = &g.Start, &g.End
	p.Lag = cmp.Or(p.Lag, new(max(0, g.End-p.next().offset)))
}

// next is the committed offset of a measured partition, or its log start if there is none.
func (p *GroupPartition) next() nextRecord {
	return nextRecord{p.topicPartition(), *cmp.Or(p.Committed, p.Start)}
}

func (p *GroupPartition) setTimeLag(oldest map[nextRecord]time.Time, now time.Time) {
	if p.Lag == nil {
		return
	}
	var seconds float64
	if *p.Lag > 0 {
		at := oldest[p.next()]
		if at.IsZero() {
			return
		}
		seconds = max(0, now.Sub(at).Round(time.Millisecond).Seconds())
	}
	p.TimeLag = &seconds
}

// reachableLogs returns log offsets, skipping leaderless partitions and deleted topics. It also returns each topic's partition count.
func reachableLogs(ctx context.Context, c ops.Client,
	topics []string,
) (map[ops.TopicPartition]ops.PartitionLog, map[string]int32, error) {
	resp, err := c.Metadata(ctx, topics)
	if err != nil {
		return nil, nil, err
	}
	out, counts := map[ops.TopicPartition]ops.PartitionLog{}, map[string]int32{}
	var names []string
	for _, t := range resp.Topics {
		if t.Topic == nil || t.ErrorCode != 0 {
			continue
		}
		names, counts[*t.Topic] = append(names, *t.Topic), int32(len(t.Partitions))
		for _, g := range logread.FromMetadata(t) {
			if g.Leader >= 0 {
				out[g.TopicPartition] = g
			}
		}
	}
	if len(names) == 0 {
		return out, counts, nil
	}
	// Partitions of unresponsive brokers are left out.
	starts, _ := ops.RetryLostBroker(ctx, c, func() (kadm.ListedOffsets, error) {
		return c.Admin.ListStartOffsets(ctx, names...)
	})
	ends, _ := c.Admin.ListEndOffsets(ctx, names...)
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

// nextRecord is the record that a group reads next.
type nextRecord struct {
	ops.TopicPartition
	offset int64
}

// fillTimestamps fetches the records that are keys of wanted, and stores their timestamps there.
// The timestamp of a record that cannot be read stays zero.
func fillTimestamps(ctx context.Context, c ops.Client, logs map[ops.TopicPartition]ops.PartitionLog,
	wanted map[nextRecord]time.Time,
) {
	// A fetch can name a partition only once, so groups at different offsets of one partition need
	// several rounds of fetches.
	byLeader, seen := map[int32][][]nextRecord{}, map[ops.TopicPartition]int{}
	for w := range wanted {
		if g, ok := logs[w.TopicPartition]; ok {
			round := seen[w.TopicPartition]
			seen[w.TopicPartition]++
			if round == len(byLeader[g.Leader]) {
				byLeader[g.Leader] = append(byLeader[g.Leader], nil)
			}
			byLeader[g.Leader][round] = append(byLeader[g.Leader][round], w)
		}
	}
	for _, rounds := range byLeader {
		for _, records := range rounds {
			if !fetchTimestamps(ctx, c, logs, records, wanted) {
				break
			}
		}
	}
}

// fetchTimestamps reads records of different partitions from their common leader, and puts their
// timestamps into found. It reports whether the leader has answered.
func fetchTimestamps(ctx context.Context, c ops.Client, logs map[ops.TopicPartition]ops.PartitionLog,
	records []nextRecord, found map[nextRecord]time.Time,
) bool {
	reader := logread.Reader{Send: logread.Retrying(c.Kafka), MaxBytes: 512 << 10, Wait: 100 * time.Millisecond}
	slices.SortFunc(records, func(a, b nextRecord) int { return a.Compare(b.TopicPartition) })
	for chunk := range slices.Chunk(records, 64) {
		var positions []logread.Position
		for _, r := range chunk {
			g := logs[r.TopicPartition]
			positions = append(positions, logread.At(g, max(r.offset, g.Start)))
		}
		answers, err := reader.FetchAll(ctx, positions)
		if err != nil {
			return false
		}
		for i, f := range answers {
			if f == nil || f.ErrorCode != 0 {
				continue
			}
			if first, _ := reader.FirstRecord(f, positions[i].Offset); first != nil {
				found[chunk[i]] = first.Timestamp
			}
		}
	}
	return true
}
