package clusterview

import (
	"context"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// scrapeWait is how long a scrape waits for the lag before it uses the previous measurement.
	scrapeWait = time.Second
	// maxLagSeries limits the number of group and topic pairs that have lag metrics, because
	// clients can create any number of them.
	maxLagSeries = 10_000
	// electionTime is longer than an ordinary controller election, which must not leave a gap in a
	// series.
	electionTime = 3 * time.Second
)

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	lagDesc = desc("karst_group_lag",
		"Consumer lag of a group in records, summed over a topic's partitions. Not reported for a group's changelog "+
			"topics.", "group", "topic")
	timeLagDesc = desc("karst_group_time_lag_seconds",
		"Age of a group's oldest unconsumed record in a topic; 0 if there is none. Excludes a share group's retry "+
			"backoff and delivery delay, and partitions without an offset while the group has members and other "+
			"offsets in the topic.", "group", "topic")
	leftOutDesc = desc("karst_group_groups_left_out",
		"Number of this coordinator's groups whose lag metrics are fully or partly omitted because there are too "+
			"many groups. Groups without members are omitted first.")
	isrDesc = desc("karst_replica_isr_changes_total",
		"ISR changes of partitions led by this broker, by direction: shrink, expand.", "direction")
	leaderlessDesc = desc("karst_cluster_partitions_leaderless",
		"Number of partitions in the cluster without a leader. Every broker reports this, so aggregate with `max`. A "+
			"broker that cannot reach a controller reports its last known count, or nothing if that count is 0.")
	brokersDesc = desc("karst_cluster_brokers",
		"Number of registered brokers, by state: alive, draining, fenced. Not reported by a broker that cannot "+
			"reach a controller.", "state")
	historyDesc = desc("karst_console_history_bytes", "Memory used by the metric history for the console's charts.")
)

// SanitizeLabelValue converts a string from a client into a valid Prometheus label value. Invalid
// UTF-8 is escaped, so that different names remain distinct.
func SanitizeLabelValue(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return strconv.QuoteToASCII(text)
}

type collector struct{ *Service }

// Describe implements prometheus.Collector.
func (collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		lagDesc, timeLagDesc, leftOutDesc, isrDesc, leaderlessDesc, brokersDesc, historyDesc, impairedDesc, linksDesc,
	} {
		out <- d
	}
}

// hasNoController reports whether this broker has been without a controller for longer than an
// election takes. Broker failures are then not recorded, so the metadata may be stale.
func (c collector) hasNoController() bool {
	_, known := c.o.Quorum.Leader()
	silent := c.o.Quorum.Stats().LastContact
	return !known && (silent < 0 || silent > electionTime)
}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	if !c.running.Load() {
		return
	}
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		if value >= 0 {
			out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
		}
	}
	out <- prometheus.MustNewConstMetric(isrDesc, prometheus.CounterValue, float64(c.isrs.shrinks.Load()), "shrink")
	out <- prometheus.MustNewConstMetric(isrDesc, prometheus.CounterValue, float64(c.isrs.expands.Load()), "expand")
	c.history.mu.Lock()
	bytes := c.history.store.MemoryBytes()
	c.history.mu.Unlock()
	gauge(historyDesc, float64(bytes))

	im, leaderless, states := c.o.Set.Image(), 0, map[string]float64{"alive": 0, "draining": 0, "fenced": 0}
	for t := range im.Topics() {
		for i := range t.Partitions {
			leaderless += oneIf(t.Partitions[i].Leader == metadata.NoBroker)
		}
	}
	stale := c.hasNoController()
	if !stale || leaderless > 0 {
		gauge(leaderlessDesc, float64(leaderless))
	}
	if !stale {
		for _, b := range im.Brokers() {
			states[joinBroker(b, nil).State]++
		}
		for state, n := range states {
			gauge(brokersDesc, n, state)
		}
	}
	controller, _ := c.o.Quorum.Leader()
	if impaired, fresh := c.o.Impairments(); fresh && controller == c.o.ID {
		impairmentGauges(impaired, im, gauge)
	}

	r := c.report.recent(context.Background(), scrapeWait)
	if r == nil {
		return
	}
	seen := map[[2]string]bool{} // a duplicate would fail the whole scrape
	leftOut := 0
	for i := range r.Groups {
		leftOut += oneIf(r.Groups[i].Progress.LeftOut && !r.Groups[i].Progress.Dormant)
	}
	for _, g := range r.measured {
		if g.Progress.Dormant {
			continue
		}
		leftOut += oneIf(len(seen)+len(g.Topics) > maxLagSeries)
		for _, t := range g.Topics {
			if labels := [2]string{SanitizeLabelValue(g.ID), t.Topic}; !t.Changelog && len(seen) < maxLagSeries && !seen[labels] {
				seen[labels] = true
				gauge(lagDesc, float64(t.MeasuredLag), labels[:]...)
				gauge(timeLagDesc, float64(t.MeasuredTimeLagMs)/1000, labels[:]...)
			}
		}
	}
	gauge(leftOutDesc, float64(leftOut))
}
