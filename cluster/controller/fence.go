package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// TopicPartition identifies a partition by topic name and index.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// FenceBroker returns the command that fences a broker. The broker loses its leaderships and leaves
// every ISR that has another member. Below min.insync.replicas it joins the ELR (KIP-966).
// FenceBroker returns false if it is unregistered or already fenced.
func (v View) FenceBroker(id metadata.BrokerID) (metadata.FenceBroker, bool) {
	fences, _ := v.FenceBrokers([]FenceDecision{{Member: v.member(id)}})
	if len(fences) == 0 {
		return metadata.FenceBroker{}, false
	}
	return fences[0], true
}

// GroupFenceDecisions divides fence decisions into the groups to pass to FenceBrokers, in order.
// The brokers of a rack form one group. A previous incarnation of this broker forms its own group,
// because FailureDetector.Tick puts it last so that it remains in the ISRs.
func (v View) GroupFenceDecisions(decisions []FenceDecision) (groups [][]FenceDecision) {
	groupOf := map[string]int{}
	for _, decision := range decisions {
		b, ok := v.Image.Broker(decision.Member.Broker)
		if ok && b.Rack != "" && b.ID != v.Self {
			if i, exists := groupOf[b.Rack]; exists {
				groups[i] = append(groups[i], decision)
				continue
			}
			groupOf[b.Rack] = len(groups)
		}
		groups = append(groups, []FenceDecision{decision})
	}
	return groups
}

// FenceBrokers is FenceBroker for brokers that have failed together. It skips those that are
// already fenced or have restarted. It decides each partition once, and never elects one of the
// failed brokers.
//
// The command for a single broker contains its partition changes. For several brokers they are
// returned in rest, to be proposed after the fences: one command could be too large for a Raft
// request, and one for each broker would copy most topics once per broker.
func (v View) FenceBrokers(dead []FenceDecision) (fences []metadata.FenceBroker, rest []metadata.PartitionChange) {
	var failed []metadata.BrokerID
	for _, d := range dead {
		c := metadata.FenceBroker{ID: d.Member.Broker, Incarnation: d.Member.Incarnation}
		if after, _, err := v.Image.Apply(v.Image.Index(), c); err == nil && v.unfenced(c.ID) {
			v.Image, fences, failed = after, append(fences, c), append(failed, c.ID)
		}
	}
	if len(fences) == 0 {
		return nil, nil
	}
	v.minISRCache, v.isrLists = &minISRCache{}, &isrListCache{}
	concerned := func(p *metadata.Partition) bool { // the ISR includes the leader
		return slices.ContainsFunc(p.ISR, func(id metadata.BrokerID) bool { return slices.Contains(failed, id) })
	}
	n := 0
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			if concerned(&t.Partitions[i]) {
				n++
			}
		}
	}
	rest = slices.Grow(rest, n) // one allocation; repeated growth would dominate the time
	for t := range v.Image.Topics() {
		rest = v.appendRepairs(rest, t, concerned)
	}
	if len(fences) == 1 {
		fences[0].Changes, rest = rest, nil
	}
	return fences, rest
}

// RepairTopic returns the changes that a topic needs: it removes fenced ISR members, elects missing
// leaders and completes reassignments. A draining broker that had to remain the leader is replaced
// as soon as another ISR member can lead.
func (v View) RepairTopic(t *metadata.Topic) []metadata.PartitionChange {
	v.minISRCache = &minISRCache{}
	return v.appendRepairs(nil, t, func(*metadata.Partition) bool { return true })
}

func (v View) appendRepairs(out []metadata.PartitionChange, t *metadata.Topic, concerns func(*metadata.Partition) bool,
) []metadata.PartitionChange {
	for i := range t.Partitions {
		if concerns(&t.Partitions[i]) {
			if c, ok := v.repairPartition(t, int32(i)); ok {
				out = append(out, c)
			}
		}
	}
	return out
}

func (v View) repairPartition(t *metadata.Topic, partition int32) (metadata.PartitionChange, bool) {
	p := &t.Partitions[partition]
	if !v.needsRepair(p) {
		return metadata.PartitionChange{}, false
	}
	if c, ok := v.finishReassignment(t, partition); ok {
		return c, true
	}
	if v.unfenced(p.Leader) && !v.eligible(p.Leader) {
		if c, moved, _ := v.drainPartition(t, partition, p.Leader); moved && slices.Contains(p.ISR, c.Leader) {
			return c, true
		}
	}
	c := v.stateAsChange(t, partition)
	isr := v.isrWithoutFenced(p)
	c.ISR = v.isrLists.members(isr)
	leads := slices.Contains(isr, p.Leader) && v.unfenced(p.Leader)
	if !leads {
		c.Leader = metadata.NoBroker
		v.elect(&c, p, isr)
	}
	v.updateELR(&c, p)
	changed := c.Leader != p.Leader || !sameMembers(c.ISR, p.ISR) || !slices.Equal(c.ELR, p.ELR)
	return c, changed
}

// needsRepair is a cheap check that skips healthy partitions.
func (v View) needsRepair(p *metadata.Partition) bool {
	if !v.eligible(p.Leader) || len(p.Adding)+len(p.Removing) > 0 {
		return true
	}
	return slices.ContainsFunc(p.ISR, func(id metadata.BrokerID) bool { return !v.unfenced(id) })
}

// isrWithoutFenced returns the ISR without fenced brokers. If all are fenced, one stays, preferably
// the leader.
func (v View) isrWithoutFenced(p *metadata.Partition) []metadata.BrokerID {
	var isr []metadata.BrokerID
	for _, id := range p.ISR {
		if v.unfenced(id) {
			isr = append(isr, id)
		}
	}
	switch {
	case len(isr) > 0 || len(p.ISR) == 0:
		return isr
	case slices.Contains(p.ISR, p.Leader):
		return []metadata.BrokerID{p.Leader}
	}
	return p.ISR[:1]
}

// elect chooses a leader for a leaderless partition, if any replica qualifies.
func (v View) elect(c *metadata.PartitionChange, p *metadata.Partition, isr []metadata.BrokerID) {
	after := *p
	after.ISR = isr
	id, ok := v.successor(&after, c.MinInsync)
	switch {
	case ok && slices.Contains(isr, id):
		c.Leader = id
	case ok: // the new leader comes from the ELR
		c.Leader, c.ISR = id, []metadata.Member{v.member(id)}
	}
}

// electUnclean elects the first unfenced replica, preferring those in LastKnown.
func (v View) electUnclean(c *metadata.PartitionChange, p *metadata.Partition) bool {
	for _, only := range [][]metadata.BrokerID{p.LastKnown, p.Replicas} {
		for _, id := range p.Replicas {
			if slices.Contains(only, id) && v.unfenced(id) {
				c.Kind, c.Leader, c.ISR, c.ELR = metadata.ElectionUnclean, id, []metadata.Member{v.member(id)}, nil
				return true
			}
		}
	}
	return false
}

// PartitionsAwaitingBroker counts the leaderless partitions whose election is waiting for the given
// broker, and lists their topics.
func (v View) PartitionsAwaitingBroker(id metadata.BrokerID) (partitions int, topics []string) {
	for t := range v.Image.Topics() {
		before := partitions
		for i := range t.Partitions {
			p := &t.Partitions[i]
			candidate := slices.Contains(p.ISR, id) || slices.Contains(p.ELR, id) || p.Unverified && slices.Contains(p.LastKnown, id)
			if p.Leader == metadata.NoBroker && candidate {
				partitions++
			}
		}
		if partitions > before {
			topics = append(topics, t.Name)
		}
	}
	return partitions, topics
}

func (v View) member(id metadata.BrokerID) metadata.Member {
	m := metadata.Member{Broker: id}
	if b, ok := v.Image.Broker(id); ok {
		m.Incarnation = b.Incarnation
	}
	return m
}

func (v View) unfenced(id metadata.BrokerID) bool {
	b, ok := v.Image.Broker(id)
	return ok && !b.Fenced
}

// eligible reports whether a broker is registered, unfenced and not draining.
func (v View) eligible(id metadata.BrokerID) bool {
	b, ok := v.Image.Broker(id)
	return ok && !b.Fenced && !b.Draining
}

func sameMembers(ms []metadata.Member, ids []metadata.BrokerID) bool {
	return slices.EqualFunc(ms, ids, func(m metadata.Member, id metadata.BrokerID) bool { return m.Broker == id })
}

// topicSetting returns the effective value of a topic's setting.
func (v View) topicSetting(topic, name string) string {
	l := v.ConfigLayers()
	l.Topic = v.Image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})
	value, _ := l.TopicValue(name)
	return value.Value
}

func (v View) allowsUncleanElection(topic string) bool {
	return v.topicSetting(topic, "unclean.leader.election.enable") == "true"
}

// configuredMinISR returns the topic's min.insync.replicas, or 0 if it is not set.
func (v View) configuredMinISR(topic string) int {
	if m := v.minISRCache; m != nil && m.topic == topic {
		return m.value
	}
	l := v.ConfigLayers()
	l.Topic = v.Image.Configs(topicResource(topic))
	n := l.ConfiguredMinISR()
	if v.minISRCache != nil {
		*v.minISRCache = minISRCache{topic, n}
	}
	return n
}

// MinISR returns how many members a partition's ISR needs for the high watermark to advance.
func MinISR(v View, topic string, p *metadata.Partition) int {
	return p.MinISR(v.configuredMinISR(topic))
}

// setMinISR sets c.MinInsync to match the replicas of the change.
func (v View) setMinISR(c *metadata.PartitionChange, topic string) {
	c.MinInsync = int32(metadata.MinISR(v.configuredMinISR(topic), len(c.Replicas), len(c.Adding), len(c.Removing)))
}
