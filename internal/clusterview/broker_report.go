package clusterview

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// MaxPartitionsWithMetrics is the partition count above which a cluster has no per-partition
	// metrics.
	MaxPartitionsWithMetrics = 2000
	// maxPositions is the maximum number of positions (a group's progress in one partition) in a
	// report. If there are more, the report includes none.
	maxPositions = 100_000
	// maxClients bounds the clients that a report lists. All further clients are summed up in one
	// row.
	maxClients = 10_000

	rateWindow    = 5 * time.Second
	latencyWindow = 55 * time.Second
)

// report is the state of one broker, from which other brokers build their views. It is sent in gob,
// so its exported fields must not be renamed; see call.
type report struct {
	Node      kctlmsg.Node
	Topics    map[uuid.UUID]topicReport
	Groups    []Group
	Loading   bool     // some groups are missing from the report
	Clients   []Client // this field and Telemetry are a separate part; see partQuery
	Telemetry []telemetry.PushedMetrics
	Requests  []RequestStats
	Security  Security

	measured    []*Group // in order of priority; not sent to other brokers
	connections Count    // the number of client connections
}

type topicReport struct {
	Stats replica.TopicStats // see mergeFollowerLogs
	Rates Rates
}

// window keeps two earlier samples of a counter, so that rates do not depend on how often they are
// asked for.
type window[T any] struct {
	older, newer     T
	olderAt, newerAt time.Time
}

// advance adds a sample. It returns an earlier sample that is at least as old as the duration
// width, or the first sample if none is that old.
func (w *window[T]) advance(now time.Time, width time.Duration, sample T) (before T, age time.Duration) {
	if now.Sub(w.newerAt) >= width {
		*w = window[T]{w.newer, sample, w.newerAt, now}
	}
	return w.older, now.Sub(w.olderAt)
}

// reporter holds the state that is kept from one report to the next.
type reporter struct {
	*Service
	traffic   window[map[uuid.UUID]replica.Traffic]
	latencies window[map[string]*dto.Histogram]
	probes    probes
	listed    int // groups in the last report
}

func newReporter(m *Service) *reporter {
	r, now := &reporter{Service: m}, time.Now()
	r.traffic.olderAt, r.traffic.newerAt, r.latencies.newerAt = now, now, now
	return r
}

func (r *reporter) report(ctx context.Context, _ time.Time) (*report, time.Time) {
	now := time.Now()
	out := &report{
		Node: r.o.Node(), Topics: r.topics(now), Requests: r.requests(now), Security: r.o.Security(),
		connections: Count(len(r.o.Server().Conns())),
	}
	r.groups(ctx, out)
	return out, now
}

// groups lists this broker's groups, and measures as many as the budget allows.
func (r *reporter) groups(ctx context.Context, out *report) {
	im, nowMs := r.o.Set.Image(), r.o.Wall().UnixMilli()
	entries := make([]budgetEntry, 0, r.listed)
	out.Groups = make([]Group, 0, r.listed)
	term, _ := r.o.Groups.RetentionPolicy()
	out.Loading = r.o.Groups.EachGroup(func(g *group.Group) {
		c, dormant := budgetEntryOf(g, im, nowMs), g.IsDormant(term)
		c.index, c.mayWarn = len(entries), c.mayWarn && !dormant
		entries, out.Groups = append(entries, c), append(out.Groups, r.unmeasuredGroup(g))
		out.Groups[c.index].Progress.Dormant = dormant
		out.Groups[c.index].Progress.Unsure = c.live || c.mayWarn // until it is measured
	}) != nil
	r.listed = len(entries)
	var states []*groupState
	positions := 0
	for _, c := range allocateBudget(entries, lagBudget, idleBudget) {
		err := r.o.Groups.WithGroup(c.id, func(g *group.Group) {
			s := r.readGroup(g, im, members(g, im))
			states, out.measured = append(states, s), append(out.measured, &out.Groups[c.index])
			for _, t := range s.Topics {
				positions += len(t.Positions)
			}
		})
		out.Loading = out.Loading || err != nil
	}
	r.probes = r.measureLag(ctx, im, states, r.probes)
	r.tracks.dropUnmeasured()
	for i, s := range states {
		if im.PartitionCount() > MaxPartitionsWithMetrics || positions > maxPositions {
			s.dropPositions()
		}
		*out.measured[i] = s.Group
	}
}

func (r *reporter) topics(now time.Time) map[uuid.UUID]topicReport {
	n := len(r.traffic.newer)
	topics, traffic := make(map[uuid.UUID]topicReport, n), make(map[uuid.UUID]replica.Traffic, n)
	before, age := r.traffic.advance(now, rateWindow, traffic)
	for t := range r.o.Set.Image().Topics() {
		if stats, ok := replica.Stats(r.o.Set, t.ID); ok {
			stats.Logs = mergeFollowerLogs(stats.Logs)
			topics[t.ID], traffic[t.ID] = topicReport{stats, ratesBetween(before[t.ID], stats.Traffic, age)}, stats.Traffic
		}
	}
	return topics
}

// mergeFollowerLogs replaces the statistics of this broker's follower logs with a single entry at
// the end of the list. A view needs only the sum of their sizes.
func mergeFollowerLogs(logs []replica.LogStats) []replica.LogStats {
	led, rest := logs[:0], replica.LogStats{Index: math.MaxInt32}
	for _, l := range logs {
		if l.Leads {
			led = append(led, l)
		} else {
			rest.Size += l.Size
		}
	}
	if rest.Size > 0 {
		led = append(led, rest)
	}
	return led
}

func ratesBetween(before, after replica.Traffic, age time.Duration) Rates {
	rate := func(before, after int64) Count {
		if after < before { // the topic was reopened
			before = 0
		}
		return Count(math.Ceil(float64(after-before) / max(age, time.Second).Seconds()))
	}
	return Rates{rate(before.BytesIn, after.BytesIn), rate(before.BytesOut, after.BytesOut), rate(before.RecordsIn, after.RecordsIn)}
}

func (r *reporter) requests(now time.Time) (all []RequestStats) {
	latencies := r.o.Server().Latencies()
	before, _ := r.latencies.advance(now, latencyWindow, latencies)
	for _, api := range slices.Sorted(maps.Keys(latencies)) {
		a, b := before[api], latencies[api]
		all = append(all, RequestStats{api, int64(b.GetSampleCount()), quantile(a, b, 0.5), quantile(a, b, 0.95), quantile(a, b, 0.99)})
	}
	return all
}

// quantile interpolates over the samples between two readings of a histogram, as Prometheus does. before may be nil.
func quantile(before, after *dto.Histogram, q float64) time.Duration {
	rank := q * float64(after.GetSampleCount()-before.GetSampleCount())
	if rank == 0 {
		return 0
	}
	var seconds, below float64
	for i, b := range after.GetBucket() {
		n := float64(b.GetCumulativeCount())
		if before != nil {
			n -= float64(before.GetBucket()[i].GetCumulativeCount())
		}
		if n >= rank {
			seconds += (b.GetUpperBound() - seconds) * (rank - below) / (n - below)
			break
		}
		seconds, below = b.GetUpperBound(), n
	}
	return time.Duration(seconds * float64(time.Second))
}
