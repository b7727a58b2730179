package readmodel

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/readmodel/telemetry"
)

const (
	// MaxDetailed is the number of partitions above which a cluster has no metrics by partition.
	MaxDetailed = 2000
	// maxPositions is the most positions (a group's progress in one partition) that a report
	// includes. With more, it includes none.
	maxPositions = 100_000
	// batchPositions bounds how many positions (a group's progress in one partition) are in memory
	// at a time. A group has a position for every partition of its topics, even without a committed
	// offset.
	batchPositions = 500_000
	// maxClients bounds the clients that a report lists. All further clients are summed up in one
	// row.
	maxClients = 10_000

	rateWindow    = 5 * time.Second
	latencyWindow = 55 * time.Second
)

// report is the state of one broker.
type report struct {
	Node      private.Node
	Topics    map[uuid.UUID]topicReport
	Groups    []Group
	Loading   bool // some groups are missing from the report
	Clients   []Client
	Telemetry []telemetry.Push
	Requests  []Requests
	Security  Security
}

type topicReport struct {
	Stats replica.TopicStats // see mergeFollowerLogs
	Rates Rates
}

func (m *Model) serveReport(ctx context.Context, maxAge time.Duration) (*report, error) {
	return m.report.computedAfter(ctx, time.Now().Add(-maxAge))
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
	*Model
	traffic   window[map[uuid.UUID]replica.Traffic]
	latencies window[map[string]*dto.Histogram]
	probes    probes
}

func newReporter(m *Model) *reporter {
	r, now := &reporter{Model: m}, time.Now()
	r.traffic.olderAt, r.traffic.newerAt, r.latencies.newerAt = now, now, now
	return r
}

func (r *reporter) report(ctx context.Context, _ time.Time) (*report, time.Time) {
	now := time.Now()
	out := &report{
		Node: r.o.Node(), Topics: r.topics(now), Clients: r.clients(), Telemetry: r.o.Telemetry.Pushes(now), Requests: r.requests(now),
		Security: r.o.Security(),
	}
	out.Groups, out.Loading = r.groups(ctx)
	return out, now
}

// groups measures this broker's groups, in as few batches as memory allows.
func (r *reporter) groups(ctx context.Context) (all []Group, loading bool) {
	im := r.o.Set.Image()
	var used probes
	var batch []*groupState
	var later []string
	var positions int // in the batch
	read := func(g *group.Group) {
		if positions >= batchPositions {
			later = append(later, g.ID())
		} else if g.State() != group.Dead {
			s := r.readGroup(g, im, members(g, im))
			batch = append(batch, s)
			for _, t := range s.Topics {
				positions += len(t.Positions)
			}
		}
	}
	loading = r.o.Groups.Each(read) != nil
	detailed := im.PartitionCount() <= MaxDetailed && positions <= maxPositions
	for len(batch) > 0 {
		more := r.measureLag(ctx, im, batch, r.probes)
		if len(used) == 0 {
			used = more
		} else {
			maps.Copy(used, more)
		}
		all = slices.Grow(all, len(batch))
		for _, g := range batch {
			if !detailed {
				for i := range g.Topics {
					g.Topics[i].Positions = nil
				}
			}
			all = append(all, g.Group)
		}
		for batch, positions = nil, 0; len(later) > 0 && positions < batchPositions; later = later[1:] {
			loading = r.o.Groups.View(later[0], read) != nil || loading
		}
	}
	r.probes = used
	r.tracks.dropUnmeasured()
	return all, loading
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
// the end of the list. A view needs only the sum of their sizes, and so do the views of earlier
// releases.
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

func (r *reporter) requests(now time.Time) (all []Requests) {
	latencies := r.o.Server().Latencies()
	before, _ := r.latencies.advance(now, latencyWindow, latencies)
	for _, api := range slices.Sorted(maps.Keys(latencies)) {
		a, b := before[api], latencies[api]
		all = append(all, Requests{api, int64(b.GetSampleCount()), quantile(a, b, 0.5), quantile(a, b, 0.95), quantile(a, b, 0.99)})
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

func (r *reporter) clients() []Client {
	all := clients{}
	r.o.Server().EachConn(func(u protocol.ConnUsage) {
		key := keyOf(telemetry.Client{
			ID: u.ClientID, Software: u.ClientName, Version: u.ClientVersion, Principal: u.Principal, Addr: u.Remote, Listener: u.Listener,
		})
		if all[key] == nil && len(all) >= maxClients {
			key = ClientKey{ClientID: "(other clients)", Listener: u.Listener}
		}
		all.add(Client{
			ClientKey: key, Connections: map[int32]int{int32(r.o.ID): 1}, Requests: u.Requests, ThrottledMs: u.Throttled.Milliseconds(),
			APIs: u.Versions,
		})
	})
	return all.sorted()
}
