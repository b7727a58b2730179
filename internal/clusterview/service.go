// Package clusterview gives each broker a view of the whole cluster, for the console, the metrics
// and kctl.
//
// Each broker's Service builds a report of its own replicas and groups. A View joins the reports of
// all brokers with the metadata. Reports and views are computed on demand and shared between
// callers; without callers, they are computed once a minute for the history. Any value that depends
// on a broker that did not report is UnknownCount. A View only counts the client connections;
// Service.Clients lists the clients.
//
// To explain why a group lags, its coordinator compares the measurements that are taken anyway. The
// diagnosis therefore needs no storage, and costs an idle broker nothing. A report also includes
// how much the disk usage grew in the last minute, so that `kctl doctor` need not wait for a second
// sample.
package clusterview

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/clusterview/history"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// pageWait is how long View waits for a refresh. largePageWait applies to a large cluster,
	// where a console page needs more of its one-second budget for its own work.
	pageWait, largePageWait = 700 * time.Millisecond, 450 * time.Millisecond
	// maxReportAge lets brokers that ask at the same time share one report.
	maxReportAge = time.Second
)

// Options holds the components of a broker from which the cluster view is built.
type Options struct {
	ID        metadata.BrokerID
	Quorum    *quorum.Quorum
	Set       *replica.Set
	Groups    *coordinator.Coordinator
	Telemetry *telemetry.Receiver
	Node      func() kctlmsg.Node
	Security  func() Security
	Server    func() *protocol.Server // of the client listeners
	// Impairments is cluster.Member.ImpairmentStatus.
	Impairments func() (impairment.State, bool)
	// Peer returns a client for another broker.
	Peer         func(metadata.BrokerID) kctlmsg.Requester
	HistoryBytes int64
	Wall         func() time.Time // the clock of record timestamps
	Registry     prometheus.Registerer
}

// Service builds and caches one broker's cluster view, serves this broker's report to the other
// brokers, and records the history.
type Service struct {
	o       Options
	report  *cached[report]
	view    *cached[View]
	ends    *cached[leaderLogStats]
	history recorder
	isrs    isrChanges
	tracks  progressTracker
	running atomic.Bool

	localClients *cached[report] // only Clients and Telemetry are set
	allClients   *cached[ClientList]
}

// New returns a Service, which does no work before Run.
func New(o Options) *Service {
	m := &Service{
		o: o, history: recorder{store: history.New(o.HistoryBytes)},
		tracks: progressTracker{of: map[trackKey]*progressHistory{}},
	}
	m.report, m.view = newCached(newReporter(m).report), newCached(m.buildView)
	m.ends = newCached(m.readAllLogEnds)
	m.localClients, m.allClients = newCached(m.reportClients), newCached(m.listClients)
	m.localClients.ttl, m.allClients.ttl = clientListTTL, clientListTTL
	o.Registry.MustRegister(collector{m})
	return m
}

// Run serves callers and records the history until ctx ends.
func (m *Service) Run(ctx context.Context) error {
	m.running.Store(true)
	var wg sync.WaitGroup
	parts := []func(context.Context){
		m.report.run, m.view.run, m.ends.run, m.localClients.run, m.allClients.run, m.runHistoryLoop, m.watchMetadata,
	}
	for _, run := range parts {
		wg.Go(func() { run(ctx) })
	}
	wg.Wait()
	return nil
}

// View returns a view that is a few seconds old at most. If a refresh is slow, it returns the previous view.
func (m *Service) View(ctx context.Context) (*View, error) {
	if m.lastViewIfLarge() != nil {
		return m.ViewWithTimeout(ctx, largePageWait)
	}
	return m.ViewWithTimeout(ctx, pageWait)
}

// ViewAllowStale is like View, but in a large cluster it returns the last view without refreshing
// it. That view is at most about a minute old.
func (m *Service) ViewAllowStale(ctx context.Context) (*View, error) {
	if v := m.lastViewIfLarge(); v != nil {
		return v, nil
	}
	return m.View(ctx)
}

// lastViewIfLarge returns the last view if the cluster is large, and else nil.
func (m *Service) lastViewIfLarge() *View {
	if v := m.view.last(); v != nil && v.Health.Partitions >= largeClusterPartitions {
		return v
	}
	return nil
}

// ViewWithTimeout is like View, but waits up to the given time for a refresh.
func (m *Service) ViewWithTimeout(ctx context.Context, wait time.Duration) (*View, error) {
	return m.view.recentOrNext(ctx, wait)
}

// FreshView returns a view in which everything was measured after the call began.
func (m *Service) FreshView(ctx context.Context) (*View, error) {
	return m.view.computedAfter(ctx, time.Now())
}

// ViewAfterChange is like FreshView, but first waits until this broker's replicas have applied the
// metadata that the broker has received. Views are built from the replicas' image, which lags.
func (m *Service) ViewAfterChange(ctx context.Context) (*View, error) {
	if err := m.o.Set.WaitApplied(ctx, m.o.Quorum.Image().Index()); err != nil {
		return nil, err
	}
	return m.FreshView(ctx)
}

// buildView builds a view from reports that all brokers began after the given time.
func (m *Service) buildView(ctx context.Context, since time.Time) (*View, time.Time) {
	at, im := time.Now(), m.o.Set.Image()
	age := min(at.Sub(since), maxReportAge)
	reports, failures := m.fetchParts(ctx, im, partQuery{maxAge: age})
	v := joinReports(im, reports, failures, func(topic string) int {
		c, err := config.ParseTopic(m.o.Set.ConfigLayers(im, topic))
		if err != nil {
			return 1
		}
		return int(c.Replication.MinInsyncReplicas)
	})
	v.At, v.Controller = at, int32(metadata.NoBroker)
	if leader, ok := m.o.Quorum.Leader(); ok {
		v.Controller = int32(leader)
	} else {
		v.LastContact = m.o.Quorum.Stats().LastContact
	}
	v.KnownController = v.Controller
	if state, fresh := m.o.Impairments(); fresh && v.Controller < 0 && state.Disconnected(m.o.ID, state.Controller) {
		v.KnownController = int32(state.Controller)
	}
	return v, at.Add(-age)
}

// MeasureConsumerLags returns freshly measured consumer lag for kctl. The caller must remove from each group's
// Progress whatever the user's ACLs hide.
func (m *Service) MeasureConsumerLags(
	ctx context.Context, q kctlmsg.GroupLagsRequest, seesGroup, seesTopic func(string) bool,
) kctlmsg.GroupLagsResponse {
	groups, complete := m.freshGroups(ctx, q, seesGroup)
	a := kctlmsg.GroupLagsResponse{Groups: map[string]kctlmsg.TotalLag{}, Partial: !complete}
	for _, g := range groups {
		if !g.Progress.Dormant && (g.Progress.Unsure || lag.IsStallUndetermined(&g.Progress)) {
			a.Unsure = append(a.Unsure, g.ID)
		}
		if g.Progress.LeftOut {
			a.LeftOut, a.LiveLeftOut = a.LeftOut+1, a.LiveLeftOut+oneIf(g.Members > 0)
			continue
		}
		var total kctlmsg.TotalLag
		for _, t := range g.Topics {
			if t.Offsets+t.Assigned > 0 && seesTopic(t.Topic) {
				total.Topics, total.Lag, total.TimeLagMs = total.Topics+1, total.Lag+int64(t.Lag), max(total.TimeLagMs, int64(t.TimeLagMs))
			}
		}
		if !q.ProblemsOnly && total.Topics > 0 && g.Lag.Known() && g.TimeLagMs.Known() {
			a.Groups[g.ID] = total
		}
		if q.Progress && g.Progress.AtMs != 0 {
			a.Progress = append(a.Progress, g.Progress)
		}
	}
	return a
}

// maxDirectGroups is the number of groups up to which querying each group's coordinator is cheaper
// than building a view of the whole cluster.
const maxDirectGroups = 3

// largeClusterPartitions is the partition count from which a cluster counts as large, because
// visiting all its partitions takes a noticeable time.
const largeClusterPartitions = 10_000

// freshGroups measures the lag of the groups that the request names. If it names none, it returns
// all groups, some of which may be unmeasured.
func (m *Service) freshGroups(ctx context.Context, q kctlmsg.GroupLagsRequest, sees func(string) bool) ([]*Group, bool) {
	if len(q.Groups) > 0 {
		ids := slices.Compact(slices.Sorted(slices.Values(q.Groups)))
		named := len(ids)
		all := m.namedGroups(ctx, slices.DeleteFunc(ids, func(id string) bool { return !sees(id) }))
		return all, len(all) == named
	}
	read := m.FreshView
	if q.ProblemsOnly && m.lastViewIfLarge() != nil {
		read = m.View
	}
	v, err := read(ctx)
	if err != nil {
		return nil, false
	}
	all := make([]*Group, 0, len(v.Groups))
	for i := range v.Groups {
		if sees(v.Groups[i].ID) {
			all = append(all, &v.Groups[i])
		}
	}
	return all, v.GroupsComplete
}

// namedGroups measures the given groups, even those that the lag budget would exclude.
func (m *Service) namedGroups(ctx context.Context, ids []string) []*Group {
	all, others := m.measureLocalGroups(ctx, ids)
	var v *View
	if len(others) > maxDirectGroups {
		var err error
		if v, err = m.FreshView(ctx); err != nil {
			return all
		}
	}
	for _, id := range others {
		g := v.group(id)
		if v == nil || g != nil && g.Progress.LeftOut {
			d, err := m.Group(ctx, id)
			if err != nil {
				continue
			}
			g = &d.Group
		}
		if g != nil {
			all = append(all, g)
		}
	}
	return all
}
