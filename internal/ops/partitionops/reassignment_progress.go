package partitionops

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ReassignmentProgress is the state of a running reassignment. A negative number is unknown.
type ReassignmentProgress struct {
	Bytes, Copied int64 // over all new replicas
	Rate          int64 // measured, in bytes per second
	Throttle      int64 // see FormatThrottle
	LeftMs        int64
	Stalled       string // why the reassignment cannot finish, or empty
}

// UnknownProgress is the progress of a reassignment that was not measured.
var UnknownProgress = ReassignmentProgress{Bytes: -1, Copied: -1, Rate: -1, Throttle: -1, LeftMs: -1}

// RateText describes the rate. Until the rate is measured, it shows the throttle as an upper bound.
func (p ReassignmentProgress) RateText() string {
	switch {
	case p.Rate >= 0:
		return humanize.Size(p.Rate) + "/s"
	case p.Throttle > 0 && p.Stalled == "":
		return "up to " + FormatThrottle(p.Throttle)
	}
	return "unknown"
}

// conditions holds the cluster state that determines whether reassignments can proceed, and how
// fast.
type conditions struct {
	rows              map[ops.TopicPartition]PartitionRow
	live              []int32 // nil if unknown
	away              []int32 // fenced or draining
	ownThrottlesKnown bool
	throttles         map[ops.TopicPartition]int64
}

// readConditions leaves out what the brokers do not report.
func readConditions(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) (now conditions) {
	topics, _ := c.Topics(ctx, nil, true)
	now.rows = RowsByPartition(RowsFromMetadata(topics))
	now.live, _ = c.Brokers(ctx)
	inputs, err := ops.DescribeBalance(ctx, c, kctlmsg.DescribeBalanceRequest{Inputs: true})
	for _, b := range inputs.Unavailable {
		now.away = append(now.away, b.ID)
	}
	now.ownThrottlesKnown = err == nil || errors.Is(err, ops.ErrNoBalancer)
	now.throttles = throttlesInEffect(ctx, c, reassignments, inputs.Throttles, now)
	return now
}

// obstacle returns the reason why a reassignment cannot finish, or "".
func (now conditions) obstacle(m PartitionReassignment) string {
	if r, listed := now.rows[m.TopicPartition]; listed && r.Leader < 0 {
		return "the partition has no leader to copy from"
	}
	for _, id := range m.AddedBrokers() {
		if now.live != nil && !slices.Contains(now.live, id) {
			return health.FindingSubjectForBroker(id) + " is down"
		} else if slices.Contains(now.away, id) {
			return health.FindingSubjectForBroker(id) + " is draining, so it cannot join the ISR"
		}
	}
	return ""
}

// warnOfAbsentTargets warns of reassignments to brokers that are down. The controller accepts such
// a reassignment, as Kafka's does.
func warnOfAbsentTargets(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) {
	live, err := c.Brokers(ctx)
	if err != nil {
		return // the reassignment itself reports an unreachable cluster
	}
	blocked := map[int32]int{}
	for _, m := range reassignments {
		for _, id := range ExcludeBrokers(m.AddedBrokers(), live) {
			blocked[id]++
		}
	}
	for _, id := range slices.Sorted(maps.Keys(blocked)) {
		c.Warn("broker %d is down, so the reassignment of %s to it cannot finish until it is back", id,
			humanize.Count(blocked[id], "partition"))
	}
}

const (
	// MinRateWindow is the shortest time over which a rate is measured.
	MinRateWindow = time.Second
	// rateWindow is the time over which a rate is averaged, once a reassignment has been observed
	// for that long.
	rateWindow = 15 * time.Second
	// stalledAfter is how long a reassignment may copy nothing before it counts as stalled.
	stalledAfter = 30 * time.Second
	// sampleTTL is how long a ProgressMeter keeps the samples of a reassignment that is no longer
	// measured.
	sampleTTL = 2 * time.Minute
	// fetchBytes is the default of replica.fetch.max.bytes.
	fetchBytes = 1 << 20
)

// ProgressMeter measures running reassignments. Brokers report only sizes, so a rate takes two
// calls of Measure. The zero value is ready, and is safe for concurrent use.
type ProgressMeter struct {
	mu     sync.Mutex
	tracks map[ops.TopicPartition]*track
}

// track has the samples of one reassignment at one throttle, the oldest first.
type track struct {
	to       []int32
	throttle int64
	samples  []sample
	grown    time.Time // when the new replicas were last seen to grow, or were first seen
}

type sample struct {
	at           time.Time
	copied, left int64
}

// Measure returns the progress of running reassignments.
func (m *ProgressMeter) Measure(
	ctx context.Context, c ops.Client, reassignments []PartitionReassignment,
) map[ops.TopicPartition]ReassignmentProgress {
	if len(reassignments) == 0 {
		return nil
	}
	now, set := readConditions(ctx, c, reassignments), kadm.TopicsSet{}
	for _, reassignment := range reassignments {
		set.Add(reassignment.Topic, reassignment.Partition)
	}
	at := time.Now() // an unresponsive broker delays only the result
	return m.record(reassignments, now, replicaSizes(ctx, c, set), at)
}

func (m *ProgressMeter) record(reassignments []PartitionReassignment, now conditions, sizes map[PartitionReplica]int64, at time.Time,
) map[ops.TopicPartition]ReassignmentProgress {
	all := map[ops.TopicPartition]ReassignmentProgress{}
	// The throttled reassignments of a broker share its throttle, in each direction.
	type direction struct {
		broker   int32
		incoming bool
	}
	type load struct{ left, burst int64 }
	loads := map[direction]load{}
	directions := func(reassignment PartitionReassignment) []direction {
		used := []direction{{now.rows[reassignment.TopicPartition].Leader, false}}
		for _, id := range reassignment.AddedBrokers() {
			used = append(used, direction{id, true})
		}
		return used
	}
	for _, reassignment := range reassignments {
		p := UnknownProgress
		p.Bytes, p.Copied = copiedBytes(reassignment, sizes)
		p.Throttle, p.Stalled = now.throttles[reassignment.TopicPartition], now.obstacle(reassignment)
		all[reassignment.TopicPartition] = p
		if p.Throttle <= 0 || p.Copied < 0 {
			continue
		}
		for _, d := range directions(reassignment) {
			replicas := int64(1)
			if d.incoming {
				replicas = int64(len(reassignment.AddedBrokers()))
			}
			loads[d] = load{loads[d].left + (p.Bytes-p.Copied)/replicas, loads[d].burst + min(p.Bytes/replicas, fetchBytes)}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.tracks, func(_ ops.TopicPartition, t *track) bool { return at.Sub(t.last().at) > sampleTTL })
	for _, reassignment := range reassignments {
		p := all[reassignment.TopicPartition]
		if p.Copied < 0 {
			continue
		}
		// A throttled replica fetches a burst, and then pauses until the throttle has covered it. A
		// measurement that is shorter than that cycle would show only the burst or only the pause.
		var cycle time.Duration
		for _, d := range directions(reassignment) {
			if p.Throttle > 0 {
				cycle = max(cycle, time.Duration(millisAt(loads[d].burst, float64(p.Throttle)))*time.Millisecond)
				p.LeftMs = max(p.LeftMs, millisAt(loads[d].left, float64(p.Throttle)))
			}
		}
		all[reassignment.TopicPartition] = m.trackOf(reassignment, p, at).measure(p, cycle, at)
	}
	return all
}

// copiedBytes returns the size of a reassignment's new replicas when they are complete, and their
// current size.
func copiedBytes(m PartitionReassignment, sizes map[PartitionReplica]int64) (bytes, copied int64) {
	whole := int64(-1)
	for _, id := range m.From {
		if size, known := sizes[PartitionReplica{m.TopicPartition, id}]; known {
			whole = max(whole, size)
		}
	}
	if whole < 0 {
		return -1, -1
	}
	bytes = whole * int64(len(m.AddedBrokers()))
	for _, id := range m.AddedBrokers() {
		size, known := sizes[PartitionReplica{m.TopicPartition, id}]
		if !known {
			return bytes, -1
		}
		copied += min(size, whole)
	}
	return bytes, copied
}

// trackOf returns the track of a reassignment. It starts a new one if the old samples no longer
// apply.
func (m *ProgressMeter) trackOf(reassignment PartitionReassignment, p ReassignmentProgress, at time.Time) *track {
	t := m.tracks[reassignment.TopicPartition]
	if t != nil && slices.Equal(t.to, reassignment.To) && max(0, t.throttle) == max(0, p.Throttle) &&
		t.last().copied <= p.Copied {
		return t
	}
	if m.tracks == nil {
		m.tracks = map[ops.TopicPartition]*track{}
	}
	t = &track{reassignment.To, p.Throttle, []sample{{at, p.Copied, p.Bytes - p.Copied}}, at}
	m.tracks[reassignment.TopicPartition] = t
	return t
}

func (t *track) last() sample { return t.samples[len(t.samples)-1] }

// measure adds a sample, and completes p with what the samples show.
func (t *track) measure(p ReassignmentProgress, cycle time.Duration, at time.Time) ReassignmentProgress {
	current := sample{at, p.Copied, p.Bytes - p.Copied}
	if current.copied > t.last().copied {
		t.grown = at
	}
	if at.Sub(t.last().at) >= MinRateWindow {
		t.samples = append(t.samples, current)
	}
	for len(t.samples) > 1 && at.Sub(t.samples[1].at) >= max(rateWindow, 4*cycle) {
		t.samples = t.samples[1:]
	}
	if first, window := t.samples[0], at.Sub(t.samples[0].at); window >= max(MinRateWindow, 2*cycle) {
		p.Rate = int64(float64(current.copied-first.copied) / window.Seconds())
		// Producers extend the log meanwhile, so the time left depends on how fast the rest shrinks.
		p.LeftMs = millisAt(current.left, float64(first.left-current.left)/window.Seconds())
	}
	if idle := at.Sub(t.grown); p.Stalled == "" && idle >= max(stalledAfter, 3*cycle) {
		p.Stalled = fmt.Sprintf("nothing was copied for %s", humanize.Duration(idle.Truncate(time.Second)))
	}
	if p.Stalled != "" {
		p.LeftMs = -1
	}
	return p
}

// millisAt returns how long some bytes take at a rate, or -1 if they never finish.
func millisAt(bytes int64, bytesPerSecond float64) int64 {
	const year = 365 * 24 * 3600e3
	if bytesPerSecond <= 0 {
		return -1
	}
	return int64(min(year, 1000*float64(bytes)/bytesPerSecond))
}

// TotalProgress sums up the progress of reassignments. Its Throttle is the lowest of theirs.
func TotalProgress(reassignments map[ops.TopicPartition]ReassignmentProgress) (sum ReassignmentProgress) {
	combine := func(a, b, known int64) int64 {
		if a < 0 || b < 0 {
			return -1
		}
		return known
	}
	for _, p := range reassignments {
		sum.Bytes = combine(sum.Bytes, p.Bytes, sum.Bytes+p.Bytes)
		sum.Copied = combine(sum.Copied, p.Copied, sum.Copied+p.Copied)
		sum.Rate = combine(sum.Rate, p.Rate, sum.Rate+p.Rate)
		sum.LeftMs = combine(sum.LeftMs, p.LeftMs, max(sum.LeftMs, p.LeftMs))
		if p.Throttle > 0 && (sum.Throttle <= 0 || p.Throttle < sum.Throttle) || sum.Throttle == 0 {
			sum.Throttle = p.Throttle
		}
	}
	return sum
}
