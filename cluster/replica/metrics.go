package replica

import (
	"cmp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
)

// maxPartitionsWithSeries is the largest number of partitions for which per-partition series are exported.
const maxPartitionsWithSeries = 2000

// collector exports the metrics of a Set. It reads the topics' counters and the partitions' offsets
// at scrape time, so nothing is stored twice, and a produce only pays for atomic additions.
type collector struct {
	set       *Set
	stuckTxns stuckTxnPartitions

	bytesIn, bytesOut, recordsIn, size *prometheus.Desc // by topic
	start, end, stableLag              *prometheus.Desc // by topic and partition
	roles, parked                      *prometheus.Desc
	replicated                         *prometheus.Desc // by topic
	under, underMin, differing         *prometheus.Desc
	proposals                          *prometheus.Desc // by outcome
	interrupted, truncated             *prometheus.Desc
	ahead, unconfirmed, lost           *prometheus.Desc
	lag, lagSeconds                    *prometheus.Desc // by broker
	waits, rejections, isrChanges      *prometheus.Desc // by reason
	corrupt                            *prometheus.Desc // by log directory
}

func newCollector(s *Set) *collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &collector{
		set:       s,
		bytesIn:   desc("karst_topic_bytes_in_total", "Bytes of record batches appended by producers.", "topic"),
		bytesOut:  desc("karst_topic_bytes_out_total", "Bytes of record batches sent to consumers.", "topic"),
		recordsIn: desc("karst_topic_records_in_total", "Records appended by producers.", "topic"),
		size:      desc("karst_topic_size_bytes", "Bytes of the topic's logs on this broker.", "topic"),
		start:     desc("karst_partition_start_offset", "Log start offset.", "topic", "partition"),
		end:       desc("karst_partition_end_offset", "High watermark: the offset after the last committed record.", "topic", "partition"),
		stableLag: desc("karst_partition_stable_offset_lag",
			"Records held back by open transactions: the high watermark minus the last stable offset.",
			"topic", "partition"),
		parked: desc("karst_replica_parked_fetches",
			"Fetch requests waiting for records, counted once per requested partition."),
		replicated: desc("karst_topic_replication_bytes_out_total", "Bytes of record batches sent to followers.", "topic"),
		under: desc("karst_partitions_under_replicated",
			"Partitions led by this broker whose ISR is smaller than their replication factor."),
		underMin: desc("karst_partitions_under_min_isr",
			"Partitions led by this broker whose ISR is smaller than `min.insync.replicas`."),
		differing: desc("karst_partitions_differing",
			"Follower replicas on this broker whose records differ from the leader's, as detected by background "+
				"verification."),
		proposals: desc("karst_replica_isr_proposals_total",
			"ISR changes that this broker proposed, by outcome: applied, refused, unknown.", "outcome"),
		interrupted: desc("karst_replica_fetch_interruptions_total",
			"Number of times that this broker's connection to a partition leader was lost or could not be opened."),
		truncated: desc("karst_replica_truncations_total", "Number of times that a follower's log was truncated to "+
			"match the leader."),
		lag: desc("karst_replica_lag_records",
			"Maximum follower lag in records, by follower broker, across the partitions led by this broker. Until a "+
				"follower has fetched from this leader, its lag is the whole log.", "broker"),
		lagSeconds: desc("karst_replica_lag_seconds",
			"Maximum time since a follower was last caught up, by follower broker, across the partitions led by this "+
				"broker. Capped at the time since the leader election; 0 if the follower is caught up.", "broker"),
		ahead: desc("karst_partitions_ahead_of_leader",
			"Follower replicas on this broker that have committed records missing from the leader's log, and "+
				"therefore refuse to truncate. Counts only in-sync replicas and eligible leader replicas."),
		unconfirmed: desc("karst_partitions_unconfirmed",
			"Partitions for which this broker may be a stale leader, because neither the followers nor the "+
				"controller have confirmed its leadership."),
		waits: desc("karst_replica_confirmation_waits_total",
			"Reads and appends that were delayed while this broker confirmed that it was still the leader, by "+
				"reason: paused (the broker process was paused), followers_silent (too few followers are fetching) "+
				"or verifying (the leader's log may be incomplete).",
			"reason"),
		rejections: desc("karst_replica_confirmation_refusals_total",
			"Reads and appends that this broker rejected because it might no longer be the leader, by reason: paused "+
				"(the broker process was paused), followers_silent (too few followers are fetching) or verifying "+
				"(the leader's log may be incomplete).",
			"reason"),
		isrChanges: desc("karst_replica_isr_change_reasons_total",
			"Followers that this broker added to or removed from an ISR, by reason: caught_up, lagging, silent "+
				"(stopped fetching) or lost_records (fetched from below the high watermark).", "reason"),
		lost: desc("karst_replica_committed_truncations_total",
			"Number of times that a replica truncated records below its high watermark, after an unclean election or "+
				"a cluster recovery."),
		corrupt: desc("karst_storage_damaged_logs",
			"Corrupt partitions in the log directory; compaction skips them.", "dir"),
		roles: desc("karst_partitions", "Partitions on this broker by role: leader, follower, offline.", "role"),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		c.bytesIn, c.bytesOut, c.recordsIn, c.size, c.start, c.end, c.stableLag, c.roles, c.parked,
		c.replicated, c.under, c.underMin, c.differing, c.proposals, c.interrupted, c.truncated, c.lag, c.lagSeconds,
		c.ahead, c.unconfirmed, c.lost, c.waits, c.rejections, c.isrChanges, c.corrupt,
	} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	roles := map[string]int{"leader": 0, "follower": 0, "offline": 0}
	var parked, under, underMin, differing, ahead, unconfirmed int
	lags, corrupt := map[metadata.BrokerID]lag{}, map[string]int{}
	detailed := c.set.Image().PartitionCount() <= maxPartitionsWithSeries
	var held []partitionOffset
	for t := range c.set.byID.all() {
		var size int64
		for _, slot := range *t.slots.Load() {
			p := slot.Load()
			if p == nil {
				continue
			}
			r := p.role.Load()
			roles[r.name()]++
			parked += p.WaitingFetchCount()
			differing += oneIf(p.DivergentRange() != nil)
			ahead += oneIf(p.diagnostics.aheadOfLeader.Load() != nil)
			if p.corruption() != nil {
				corrupt[c.set.dirs.DirOf(p.topicPartition())]++
			}
			if r.leads && r.err == nil {
				unconfirmed += oneIf(!p.IsLeadershipConfirmed())
				under += oneIf(r.meta.UnderReplicated())
				have, want := p.isrSize(r)
				underMin += oneIf(have < want)
				p.recordMaxLags(lags)
			}
			if p.log == nil {
				continue
			}
			size += p.log.Size()
			if detailed && r.err == nil {
				c.collectPartition(out, p)
			} else if stable := p.log.StableOffset(); r.err == nil && stable < p.log.HighWatermark() {
				held = append(held, partitionOffset{p, stable})
			}
		}
		counter := func(d *prometheus.Desc, v int64) {
			out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), t.name)
		}
		counter(c.bytesIn, t.bytesIn.Load())
		counter(c.bytesOut, t.bytesOut.Load())
		counter(c.recordsIn, t.recordsIn.Load())
		counter(c.replicated, t.replicated.Load())
		out <- prometheus.MustNewConstMetric(c.size, prometheus.GaugeValue, float64(size), t.name)
	}
	for _, x := range c.stuckTxns.longest(held, c.set.env.mono()) {
		c.collectPartition(out, x.p)
	}
	out <- prometheus.MustNewConstMetric(c.parked, prometheus.GaugeValue, float64(parked))
	out <- prometheus.MustNewConstMetric(c.under, prometheus.GaugeValue, float64(under))
	out <- prometheus.MustNewConstMetric(c.underMin, prometheus.GaugeValue, float64(underMin))
	out <- prometheus.MustNewConstMetric(c.differing, prometheus.GaugeValue, float64(differing))
	out <- prometheus.MustNewConstMetric(c.interrupted, prometheus.CounterValue, float64(c.set.fetchers.interrupted.Load()))
	out <- prometheus.MustNewConstMetric(c.truncated, prometheus.CounterValue, float64(c.set.fetchers.truncated.Load()))
	out <- prometheus.MustNewConstMetric(c.ahead, prometheus.GaugeValue, float64(ahead))
	out <- prometheus.MustNewConstMetric(c.unconfirmed, prometheus.GaugeValue, float64(unconfirmed))
	out <- prometheus.MustNewConstMetric(c.lost, prometheus.CounterValue, float64(c.set.fetchers.lost.Load()))
	for id, l := range lags {
		broker := strconv.Itoa(int(id))
		out <- prometheus.MustNewConstMetric(c.lag, prometheus.GaugeValue, float64(l.records), broker)
		out <- prometheus.MustNewConstMetric(c.lagSeconds, prometheus.GaugeValue, l.time.Seconds(), broker)
	}
	for o, n := range c.set.isrProposalCounts() {
		out <- prometheus.MustNewConstMetric(c.proposals, prometheus.CounterValue, float64(n), o)
	}
	for role, n := range roles {
		out <- prometheus.MustNewConstMetric(c.roles, prometheus.GaugeValue, float64(n), role)
	}
	for _, dir := range c.set.dirs.DescribeSpace() {
		out <- prometheus.MustNewConstMetric(c.corrupt, prometheus.GaugeValue, float64(corrupt[dir.Path]), dir.Path)
	}
	c.collectByReason(out)
}

// collectByReason collects the counters that have the label "reason".
func (c *collector) collectByReason(out chan<- prometheus.Metric) {
	counter := func(d *prometheus.Desc, n int64, reason string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), reason)
	}
	for d := replication.UnconfirmedReasonNone + 1; d < replication.NumUnconfirmedReasons; d++ {
		counter(c.waits, c.set.env.confirmer.waits[d].Load(), d.String())
		counter(c.rejections, c.set.env.confirmer.rejections[d].Load(), d.String())
	}
	for r := range replication.NumISRChangeReasons {
		var n int64
		if q := c.set.changes; q != nil {
			n = q.changed[r].Load()
		}
		counter(c.isrChanges, n, r.String())
	}
}

// lag is how far a follower is behind.
type lag struct {
	records int64
	time    time.Duration
}

// recordMaxLags keeps the largest lag of each follower in the map, by comparing its entry with its
// lag on this partition.
func (p *Partition) recordMaxLags(of map[metadata.BrokerID]lag) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.lead == nil {
		return
	}
	now, end := p.env.mono(), p.log.End()
	for _, f := range p.mu.lead.Replicas() {
		l := of[f.Broker]
		if missing := end - max(f.End, p.log.Start()); missing > 0 {
			l.records, l.time = max(l.records, missing), max(l.time, now.Sub(f.CaughtUp))
		}
		of[f.Broker] = l
	}
}

func oneIf(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// isrProposalCounts counts ISR proposals by outcome.
func (s *Set) isrProposalCounts() map[string]int64 {
	all := map[string]int64{"applied": 0, "refused": 0, "unknown": 0}
	if q := s.changes; q != nil {
		all["applied"], all["refused"], all["unknown"] = q.ended[replication.ProposalApplied].Load(),
			q.ended[replication.ProposalRejected].Load(),
			q.ended[replication.ProposalUncertain].Load()
	}
	return all
}

func (c *collector) collectPartition(out chan<- prometheus.Metric, p *Partition) {
	index := strconv.Itoa(int(p.index))
	gauge := func(d *prometheus.Desc, v int64) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), p.topic.name, index)
	}
	stable, hw := p.log.StableOffset(), p.log.HighWatermark()
	gauge(c.start, p.log.Start())
	gauge(c.end, hw)
	gauge(c.stableLag, hw-stable)
}

func (r *role) name() string {
	switch {
	case r.err != nil:
		return "offline"
	case r.leads:
		return "leader"
	}
	return "follower"
}

// stuckTxnPartitions finds the partitions whose last stable offset is stalled behind an open
// transaction. They keep their metric series in a cluster with more than maxPartitionsWithSeries
// partitions, because the alert for stuck transactions reads them. Ordinary transactions end too
// soon to get a series.
type stuckTxnPartitions struct {
	mu   sync.Mutex
	seen map[partitionOffset]time.Time // when a scrape first saw each offset
}

type partitionOffset struct {
	p      *Partition
	offset int64
}

// longest is given the last stable offsets that are currently held back. It returns those that have
// not changed for a minute, limited to the maxPartitionsWithSeries oldest.
func (h *stuckTxnPartitions) longest(held []partitionOffset, now time.Time) []partitionOffset {
	h.mu.Lock()
	defer h.mu.Unlock()
	seen := make(map[partitionOffset]time.Time, len(held))
	for _, x := range held {
		seen[x] = cmp.Or(h.seen[x], now)
	}
	h.seen = seen
	held = slices.DeleteFunc(held, func(x partitionOffset) bool { return now.Sub(seen[x]) < time.Minute })
	slices.SortFunc(held, func(a, b partitionOffset) int { // break ties the same way in each scrape
		return cmp.Or(seen[a].Compare(seen[b]), a.p.topicPartition().Compare(b.p.topicPartition()))
	})
	return held[:min(len(held), maxPartitionsWithSeries)]
}
