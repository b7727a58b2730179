package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/producer"
)

// memoryLimit returns karst.memory.limit, or else the limit that Go's runtime has from GOMEMLIMIT or
// the container, or 0.
func memoryLimit(c *config.Broker) int64 { return cmp.Or(c.Process.MemoryLimit, memory.RuntimeLimit()) }

// newBudget divides the memory limit among the pools and registers their metrics.
func newBudget(c *config.Broker, registry prometheus.Registerer) *memory.Budget {
	o := memory.Options{
		Limit: memoryLimit(c), Requests: c.Network.QueuedMaxRequestBytes,
	}
	if c.Store.URL != "" {
		o.Cache = c.Archive.CacheBytes
	}
	b := memory.New(o)
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("karst_memory_"+name, help, []string{"pool"}, nil)
	}
	size := desc("size_bytes", "Size of each of the broker's memory pools, which are derived from its memory limit.")
	used := desc("used_bytes", "Bytes reserved in each of the broker's memory pools.")
	waiting := desc("waiting", "Memory reservations that are waiting for free space, by memory pool.")
	registry.MustRegister(prometheus.CollectorFunc(func(to chan<- prometheus.Metric) {
		for _, u := range b.Usage() {
			to <- prometheus.MustNewConstMetric(size, prometheus.GaugeValue, float64(u.Size), u.Name)
			to <- prometheus.MustNewConstMetric(used, prometheus.GaugeValue, float64(u.Used), u.Name)
			to <- prometheus.MustNewConstMetric(waiting, prometheus.GaugeValue, float64(u.Waiting), u.Name)
		}
	}))
	return b
}

// The memory limit bounds requests, buffers and the state of idle clients. Groups, active producers
// and partitions are not bounded. Once they reach the limit, the garbage collector runs
// continuously and a container is close to being killed, so the broker reports that state.

const (
	memoryInterval = 2 * time.Second
	// memoryChecks is how many checks in a row must find the heap too large before that is
	// reported. A short burst ends sooner.
	memoryChecks = 3
	// ownerChecks is the number of further checks after which the largest user of memory is
	// estimated again.
	ownerChecks = 30
)

// watchMemory reports a live heap that stays above the Go runtime's memory limit, if one is set.
func (n *Node) watchMemory(ctx context.Context) error {
	collectorLimit := memory.RuntimeLimit()
	if collectorLimit == 0 {
		return nil
	}
	limit := humanize.Size(cmp.Or(n.o.Config.Process.MemoryLimit, collectorLimit))
	work, owner := taskhealth.Task{Kind: taskhealth.KindMemory}, memoryOwner{}
	for above := 0; timeutil.Sleep(ctx.Done(), timeutil.UntilTick(time.Now(), memoryInterval)); {
		live := memory.LiveHeap()
		if live <= collectorLimit {
			above = 0
			n.failures.Report(work, nil)
			continue
		}
		above++
		if above < memoryChecks {
			continue
		}
		if (above-memoryChecks)%ownerChecks == 0 {
			owner = n.largestMemoryOwner()
		}
		err := fmt.Errorf("memory usage is %s and the limit is %s; the largest share is used by %s (about %s)",
			humanize.Size(live), limit, owner.name, humanize.Size(owner.bytes))
		n.failures.Report(work, err)
		if above == memoryChecks {
			n.log.Warn("the broker's memory usage exceeds its memory limit", "err", err)
		}
	}
	return nil
}

type memoryOwner struct {
	name  string
	bytes int64
}

// largestMemoryOwner estimates which component uses the most memory. It works from counts, since a
// heap profile would be too costly to keep. The sizes are rough, but a component that has outgrown
// the limit is far ahead of the rest.
func (n *Node) largestMemoryOwner() memoryOwner {
	const perGroup, perMember, perOffset = 2 << 10, 1 << 10, 100
	const perTxn, perReplica, perConnection = 600, 5 << 10, 30 << 10
	var groups, replicas, producers, connections int
	_ = n.groups.EachGroup(func(g *group.Group) { // groups that are still loading are left out
		groups += perGroup + perMember*g.MemberCount()
		for _, o := range g.Offsets() {
			groups += perOffset + len(o.Metadata)
		}
	})
	for _, dir := range n.dirs.Describe() {
		for _, info := range dir.Logs {
			if l, ok := n.dirs.Get(info.TopicPartition); ok {
				replicas, producers = replicas+1, producers+l.ProducerCount()
			}
		}
	}
	n.server.EachConn(func(protocol.ConnUsage) { connections++ })
	return slices.MaxFunc([]memoryOwner{
		{"groups and their offsets", int64(groups)},
		{"producers", int64(producers) * producer.BytesPerProducer},
		{"transactional ids", int64(n.quorum.Image().TxnCount()) * perTxn},
		{"partitions", int64(replicas) * perReplica},
		{"connections", int64(connections) * perConnection},
	}, func(a, b memoryOwner) int { return cmp.Compare(a.bytes, b.bytes) })
}
