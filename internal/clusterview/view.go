package clusterview

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

var unknownRates = Rates{UnknownCount, UnknownCount, UnknownCount}

func (r Rates) plus(o Rates) Rates {
	return Rates{r.BytesIn.Plus(o.BytesIn), r.BytesOut.Plus(o.BytesOut), r.RecordsIn.Plus(o.RecordsIn)}
}

func oneIf(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

func (h *Health) count(p *metadata.Partition, minISR int) {
	(*metadata.PartitionCounts)(h).Add(p, minISR)
}

// joinReports builds a view of the cluster from the metadata and the brokers' reports. It has no
// other inputs and does not modify the reports.
func joinReports(im *metadata.Image, reports map[metadata.BrokerID]*report, failed failures, minISR func(topic string) int) *View {
	v := &View{Image: im, reports: reports, Brokers: make([]Broker, len(im.Brokers()))}
	v.holders = make(map[uuid.UUID][]metadata.BrokerID)
	for id, r := range reports {
		for topic := range r.Topics {
			v.holders[topic] = append(v.holders[topic], id)
		}
	}
	brokers := map[metadata.BrokerID]*Broker{}
	for i, b := range im.Brokers() {
		v.Brokers[i], brokers[b.ID] = joinBroker(b, reports[b.ID]), &v.Brokers[i]
		if err := failed[b.ID]; err != nil {
			v.Brokers[i].ReportError, v.Unreported = err.Error(), append(v.Unreported, int32(b.ID))
		}
	}
	var partitions []Partition
	for t := range im.Topics() {
		need := 1
		if slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return len(p.ISR) < len(p.Replicas) }) {
			need = minISR(t.Name)
		}
		partitions = v.appendPartitions(partitions[:0], t)
		v.joinTopic(t, partitions, brokers, need)
	}
	v.joinGroups()
	return v
}

func joinBroker(b *metadata.Broker, r *report) Broker {
	out := Broker{ID: int32(b.ID), Rack: b.Rack, State: "alive"}
	if b.Fenced {
		out.State = "fenced"
	} else if b.Draining {
		out.State = "draining"
	}
	if r == nil {
		out.Rates, out.Size, out.Connections = unknownRates, UnknownCount, UnknownCount
		return out
	}
	out.Node, out.Requests, out.Security, out.Connections = &r.Node, r.Requests, r.Security, r.connections
	for _, t := range r.Topics {
		out.Rates, out.Size = out.plus(t.Rates), out.Size+t.size()
	}
	return out
}

func (t topicReport) size() (sum Count) {
	for _, l := range t.Stats.Logs {
		sum += Count(l.Size)
	}
	return sum
}

// isInternal reports whether a topic is internal. That includes the topic of a schema registry,
// which clients see as an ordinary topic.
func isInternal(im *metadata.Image, topic string) bool {
	return metadata.IsInternal(topic) || topic == config.DefaultSchemasTopic || controller.OwnedByRegistry(im, topic)
}

func (v *View) joinTopic(t *metadata.Topic, partitions []Partition, brokers map[metadata.BrokerID]*Broker, minISR int) {
	first := &t.Partitions[0]
	out := Topic{
		Name: t.Name, Internal: isInternal(v.Image, t.Name), ReplicationFactor: len(first.Replicas) - len(first.Adding),
	}
	for _, id := range v.holders[t.ID] {
		part := v.reports[id].Topics[t.ID]
		out.Rates, out.DiskSize = out.plus(part.Rates), out.DiskSize+part.size()
	}
	for _, p := range partitions {
		out.count(p.Partition, minISR)
		v.count(p.Partition, minISR)
		if out.Size = out.Size.Plus(p.Size); out.Size.Known() {
			out.Records += max(0, p.HighWatermark-p.Start)
		} else {
			out.Records = UnknownCount
		}
		for _, id := range p.Replicas {
			b := brokers[id]
			if b == nil {
				continue
			}
			b.Replicas, b.Leaders = b.Replicas+1, b.Leaders+oneIf(id == p.Leader)
			b.OutOfSync += oneIf(!slices.Contains(p.ISR, id))
			if b.Node == nil && b.State != "fenced" {
				out.DiskSize = UnknownCount
			}
			if b.Node == nil && id == p.Leader {
				out.Rates = unknownRates
			}
		}
	}
	v.Topics, v.Rates, v.Size = append(v.Topics, out), v.plus(out.Rates), v.Size.Plus(out.DiskSize)
}

func (v *View) joinGroups() {
	v.GroupsComplete = true
	for _, p := range v.Partitions(metadata.OffsetsTopic) {
		if !p.Size.Known() || v.reports[p.Leader].Loading {
			v.GroupsComplete, v.Lag = false, UnknownCount
		}
	}
	var groups []*Group // sort pointers, because a Group is large
	for _, r := range v.reports {
		for i := range r.Groups {
			groups = append(groups, &r.Groups[i])
		}
	}
	slices.SortFunc(groups, func(a, b *Group) int { return strings.Compare(a.ID, b.ID) })
	// A group whose coordinator has just changed may appear in two brokers' reports.
	groups = slices.CompactFunc(groups, func(a, b *Group) bool { return a.ID == b.ID })
	v.Groups = slices.Grow(v.Groups, len(groups))
	for _, g := range groups {
		v.Groups = append(v.Groups, *g)
		if g.Progress.LeftOut {
			v.UnmeasuredGroups++
			continue
		}
		v.Lag = v.Lag.Plus(g.Lag)
		for _, lag := range g.Topics {
			if t, ok := v.Topic(lag.Topic); ok {
				lag.Positions = nil
				t.Groups = append(t.Groups, lag)
			}
		}
	}
	markReplaced(v.Groups)
	for _, t := range v.Topics {
		slices.SortFunc(t.Groups, func(a, b TopicLag) int { return cmp.Or(cmp.Compare(b.Lag, a.Lag), cmp.Compare(a.Group, b.Group)) })
	}
}

// Topic finds a topic.
func (v *View) Topic(name string) (*Topic, bool) {
	i, ok := sort.Find(len(v.Topics), func(i int) int { return strings.Compare(name, v.Topics[i].Name) })
	if !ok {
		return nil, false
	}
	return &v.Topics[i], true
}

// group finds a group, or returns nil. The view may be nil.
func (v *View) group(id string) *Group {
	if v != nil {
		if i, ok := sort.Find(len(v.Groups), func(i int) int { return strings.Compare(id, v.Groups[i].ID) }); ok {
			return &v.Groups[i]
		}
	}
	return nil
}

// Partitions lists a topic's partitions.
func (v *View) Partitions(topic string) []Partition {
	t, ok := v.Image.Topic(topic)
	if !ok {
		return nil
	}
	return v.appendPartitions(make([]Partition, 0, len(t.Partitions)), t)
}

// appendPartitions appends a topic's partitions to all, which must be empty.
func (v *View) appendPartitions(all []Partition, t *metadata.Topic) []Partition {
	for i := range t.Partitions {
		all = append(all, Partition{int32(i), &t.Partitions[i], UnknownCount, UnknownCount, UnknownCount, UnknownCount})
	}
	for _, id := range v.holders[t.ID] {
		for l := range ledBy(id, t, v.reports[id].Topics[t.ID].Stats.Logs) {
			p := &all[l.Index]
			p.Start, p.Stable = Count(l.Start), Count(l.Stable)
			p.HighWatermark, p.Size = Count(l.HighWatermark), Count(l.Size)
		}
	}
	return all
}

// TopicMetricsBroker returns the broker that records a topic's history and exports its totals: the
// leader of partition 0, or the controller if that partition has no leader.
func (v *View) TopicMetricsBroker(topic string) int32 {
	if t, ok := v.Image.Topic(topic); ok && t.Partitions[0].Leader != metadata.NoBroker {
		return int32(t.Partitions[0].Leader)
	}
	return v.Controller
}
