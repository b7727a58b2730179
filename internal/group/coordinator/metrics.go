package coordinator

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/group"
)

// metrics holds the Prometheus metrics of the group coordinator.
type metrics struct {
	loadFailures prometheus.Counter
	loadSeconds  prometheus.Histogram
	loadRecords  prometheus.Counter
}

func newMetrics(c *Coordinator, r prometheus.Registerer) *metrics {
	m := &metrics{
		loadFailures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_group_load_failures_total",
			Help: "Failed loads of `__consumer_offsets` partitions. They are retried.",
		}),
		loadSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "karst_group_load_seconds", Help: "Time to load a `__consumer_offsets` partition.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 9),
		}),
		loadRecords: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_group_load_records_total", Help: "Records read from `__consumer_offsets` to load groups.",
		}),
	}
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	if r != nil {
		r.MustRegister(m.loadFailures, m.loadSeconds, m.loadRecords, &groupCountCollector{
			c:       c,
			groups:  desc("karst_group_groups", "Groups that this broker coordinates, by state.", "state"),
			types:   desc("karst_group_groups_by_type", "Groups that this broker coordinates, by protocol.", "type"),
			members: desc("karst_group_members", "Members of the groups that this broker coordinates."),
			partitions: desc("karst_group_partitions",
				"`__consumer_offsets` partitions that this broker coordinates, by phase: loading, active.",
				"phase"),
			waiting: desc("karst_group_waiting_calls", "Group requests waiting for a rebalance or a write."),
		})
	}
	return m
}

func (m *metrics) observeLoad(took time.Duration, records int) {
	m.loadSeconds.Observe(took.Seconds())
	m.loadRecords.Add(float64(records))
}

// groupCountCollector counts groups at each scrape.
type groupCountCollector struct {
	c                                    *Coordinator
	groups, members, partitions, waiting *prometheus.Desc
	types                                *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (k *groupCountCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{k.groups, k.types, k.members, k.partitions, k.waiting} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (k *groupCountCollector) Collect(out chan<- prometheus.Metric) {
	states := map[group.State]int{}
	types := map[group.Type]int{}
	phases := map[shardPhase]int{}
	members, waiting := 0, 0
	for _, s := range *k.c.shards.Load() {
		if s == nil {
			continue
		}
		s.mu.Lock()
		phases[s.mu.phase]++
		waiting += len(s.mu.calls)
		for _, e := range s.mu.groups {
			states[e.State()]++
			if e.State() != group.Dead {
				types[e.Type()]++
			}
			members += e.MemberCount()
		}
		s.mu.Unlock()
	}
	gauge := func(d *prometheus.Desc, n int, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(n), labels...)
	}
	for _, st := range []group.State{
		group.Empty, group.PreparingRebalance, group.CompletingRebalance, group.Stable, group.Assigning, group.Reconciling, group.NotReady,
	} {
		gauge(k.groups, states[st], st.String())
	}
	for t := group.TypeClassic; t <= group.TypeStreams; t++ {
		gauge(k.types, types[t], t.String())
	}
	gauge(k.partitions, phases[phaseLoading], "loading")
	gauge(k.partitions, phases[phaseActive], "active")
	gauge(k.members, members)
	gauge(k.waiting, waiting)
}
