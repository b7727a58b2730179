package metadata

import (
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
)

// alterPartitions applies c. These invariants hold for every partition after every command:
//
//  1. ISR, ELR, Adding and Removing are subsets of Replicas, in its order and without duplicates.
//     ISR and ELR are disjoint, and so are Adding and Removing.
//  2. ISR and ELR are not both empty: the last replica that may have all records is never removed.
//  3. The leader is in the ISR. Unverified implies no leader, an ISR of one and no ELR.
//  4. Every member of ISR and ELR has all records below the high watermark. So replicas join the
//     ELR only from the ISR, and an ISR of at least MinInsync, which lets the high watermark
//     advance, empties the ELR.
//
// A fenced broker leads nothing and is in no ISR that has another member. That may be briefly
// untrue if the changes in FenceBroker conflict with concurrent ones; the controller then decides
// again.

func (im *Image) alterPartitions(c AlterPartitions) (Delta, error) {
	if c.Broker != NoBroker {
		if _, err := im.brokerWithIncarnation(c.Broker, c.Incarnation); err != nil {
			return Delta{}, err
		}
	}
	topics, err := im.changePartitions(c.Broker, c.Changes)
	if len(topics) > 0 {
		err = nil
	}
	return Delta{Topics: topics}, err
}

// changePartitions applies each of the changes independently. by is the proposing broker, or
// NoBroker for the controller. The error is that of the first rejected change.
func (im *Image) changePartitions(by BrokerID, changes []PartitionChange) ([]TopicChange, error) {
	var rejected error
	var out []TopicChange
	at := map[uuid.UUID]int{}
	lists := brokerListCache{}
	for begin := 0; begin < len(changes); { // changes usually arrive grouped by topic
		id, end := changes[begin].TopicID, begin+1
		for end < len(changes) && changes[end].TopicID == id {
			end++
		}
		t, ok := im.TopicByID(id)
		n, changed := at[id]
		if changed {
			t = out[n].After
		}
		for i := begin; i < end; i++ {
			c := &changes[i]
			err := error(&UnknownTopicIDError{id})
			var p Partition
			if ok {
				p, err = im.changedPartition(t, c, by, lists)
			}
			if err != nil {
				rejected = firstError(rejected, err)
				continue
			}
			if !changed {
				n, changed = len(out), true
				out = append(out, TopicChange{t.ID, t.Name, t, &Topic{ID: t.ID, Name: t.Name, Partitions: slices.Clone(t.Partitions)}})
				at[id], t = n, out[n].After
			}
			t.Partitions[c.Partition] = p
		}
		begin = end
	}
	im.putTopics(out)
	return out, rejected
}

// brokerListCache interns the broker lists of one command. Its many partitions need few distinct
// lists.
type brokerListCache map[[4]BrokerID][]BrokerID

// inReplicaOrder returns the replicas that are in list, in the order of replicas. Equal results
// share one slice.
func (s brokerListCache) inReplicaOrder(replicas, list []BrokerID) []BrokerID {
	if len(list) == 0 {
		return nil
	}
	var key [4]BrokerID
	if len(replicas) > len(key) {
		return inReplicaOrder(replicas, list)
	}
	n := 0
	for _, id := range replicas {
		if slices.Contains(list, id) {
			key[n] = id
			n++
		}
	}
	for i := n; i < len(key); i++ {
		key[i] = NoBroker
	}
	known, ok := s[key]
	if !ok {
		known = slices.Clone(key[:n])
		s[key] = known
	}
	return known
}

// changedPartition validates a change and returns the partition's resulting state.
func (im *Image) changedPartition(t *Topic, c *PartitionChange, by BrokerID, lists brokerListCache) (Partition, error) {
	if c.Partition < 0 || int(c.Partition) >= len(t.Partitions) {
		return Partition{}, preconditionf("topic %s has no partition %d", t.Name, c.Partition)
	}
	old := &t.Partitions[c.Partition]
	if old.PartitionEpoch != c.PartitionEpoch || old.LeaderEpoch != c.LeaderEpoch {
		return Partition{}, &StalePartitionError{
			Topic: t.Name, Partition: c.Partition, Want: c.PartitionEpoch, Have: old.PartitionEpoch,
			WantEpoch: c.LeaderEpoch, HasEpoch: old.LeaderEpoch,
		}
	}
	if err := im.checkMembers(old, c); err != nil {
		return Partition{}, err
	}
	isr := make([]BrokerID, 0, 8)
	for _, m := range c.ISR {
		isr = append(isr, m.Broker)
	}
	next := Partition{
		Replicas: reuseOrClone(old.Replicas, c.Replicas), ISR: lists.inReplicaOrder(c.Replicas, isr), ELR: lists.inReplicaOrder(c.Replicas, c.ELR),
		Adding: lists.inReplicaOrder(c.Replicas, c.Adding), Removing: lists.inReplicaOrder(c.Replicas, c.Removing),
		Leader: c.Leader, LeaderEpoch: old.LeaderEpoch, PartitionEpoch: old.PartitionEpoch + 1,
		LastKnown: lists.inReplicaOrder(c.Replicas, old.LastKnown), Unverified: old.Unverified,
		Ingest: old.Ingest, Rewind: old.Rewind,
	}
	if next.Leader != old.Leader || c.NewEpoch {
		next.LeaderEpoch++
	}
	if next.Leader != NoBroker && (by == old.Leader || c.Kind != ElectionClean) { // the leader is alive, so recovery is over
		next.LastKnown, next.Unverified = nil, false
	}
	for _, list := range []struct{ got, want int }{
		{len(next.ISR), len(isr)}, {len(next.ELR), len(c.ELR)}, {len(next.Adding), len(c.Adding)}, {len(next.Removing), len(c.Removing)},
	} {
		if list.got != list.want {
			return Partition{}, preconditionf("partition %s-%d: not all are replicas, or one is named twice", t.Name, c.Partition)
		}
	}
	if reason := next.violatedInvariant(int(c.MinInsync)); reason != "" {
		return Partition{}, preconditionf("partition %s-%d: %s", t.Name, c.Partition, reason)
	}
	if reason := im.checkLeader(old, &next, c.Kind, by); reason != "" {
		return Partition{}, preconditionf("partition %s-%d: %s", t.Name, c.Partition, reason)
	}
	return next, nil
}

// checkMembers requires that a broker joining the ISR is registered, with this incarnation, not
// fenced and not draining (KIP-841, KIP-903). A fenced broker may stay in the ISR only as its last
// member.
func (im *Image) checkMembers(old *Partition, c *PartitionChange) error {
	for _, m := range c.ISR {
		b, ok := im.Broker(m.Broker)
		was := slices.Contains(old.ISR, m.Broker)
		switch {
		case !ok && was && len(c.ISR) == 1:
		case !ok:
			return &IneligibleReplicaError{m.Broker, "not registered"}
		case b.Fenced && (!was || len(c.ISR) > 1):
			return &IneligibleReplicaError{m.Broker, "fenced"}
		case b.Draining && !was && c.Leader != m.Broker:
			return &IneligibleReplicaError{m.Broker, "draining"}
		case m.Incarnation != b.Incarnation && !(was && m.Incarnation.IsZero()):
			return &IneligibleReplicaError{m.Broker, "another incarnation"}
		}
	}
	return nil
}

// violatedInvariant returns the invariant that p violates, or "". See alterPartitions.
func (p *Partition) violatedInvariant(minISR int) string {
	switch {
	case !isValidReplicaList(p.Replicas):
		return "replicas must be different brokers"
	case len(p.ISR)+len(p.ELR) == 0:
		return "ISR and ELR must not both be empty"
	case overlap(p.ISR, p.ELR):
		return "a broker is in ISR and ELR"
	case overlap(p.Adding, p.Removing):
		return "a broker is added and removed"
	case p.Leader != NoBroker && !slices.Contains(p.ISR, p.Leader):
		return "the leader is not in the ISR"
	case len(p.ELR) > 0 && len(p.ISR) >= max(1, minISR):
		return "an ISR of min.insync.replicas leaves no ELR"
	case p.Unverified && (len(p.ISR) != 1 || len(p.ELR) != 0):
		return "an unproven partition must have an ISR of one and no ELR"
	}
	return ""
}

// checkLeader returns why a change of this kind must not give a partition the leader, ISR and ELR
// that next has. It returns "" if the change is allowed.
func (im *Image) checkLeader(old, next *Partition, kind ElectionKind, by BrokerID) string {
	if b, ok := im.Broker(next.Leader); next.Leader != NoBroker && (!ok || b.Fenced) {
		return "the leader is fenced"
	}
	had := func(id BrokerID) bool { return slices.Contains(old.ISR, id) || slices.Contains(old.ELR, id) }
	if slices.ContainsFunc(next.ELR, func(id BrokerID) bool { return !had(id) }) {
		return "only a member of the ISR may join the ELR"
	}
	joins := slices.ContainsFunc(next.ISR, func(id BrokerID) bool { return !had(id) })
	switch {
	case kind == ElectionClean && next.Leader != NoBroker && old.Unverified:
		return "the ISR has no proof"
	case kind == ElectionClean && next.Leader != old.Leader && next.Leader != NoBroker && !had(next.Leader):
		return "the new leader was in neither ISR nor ELR"
	case kind == ElectionClean && joins && (next.Leader == NoBroker || next.Leader != old.Leader || by != old.Leader):
		return "only the leader knows who may join the ISR"
	case kind == ElectionClean:
		return ""
	case len(next.ISR) != 1 || len(next.ELR) != 0 || next.Leader == NoBroker:
		return "a recovered or unclean leader begins alone"
	case kind == ElectionRecovery && (!old.Unverified || !slices.Contains(old.LastKnown, next.Leader)):
		return "there is nothing to recover from this broker"
	case kind != ElectionRecovery && kind != ElectionUnclean:
		return "a change of an unknown kind"
	}
	return ""
}

// NextLeader returns the next leader: the first unfenced ISR member, preferably one that is not
// draining, else the same from the ELR. It returns false if no replica may lead now.
func (im *Image) NextLeader(p *Partition) (BrokerID, bool) {
	if p.Unverified {
		return NoBroker, false
	}
	order := p.Replicas
	for _, list := range [][]BrokerID{p.ISR, p.ELR} {
		for _, may := range []func(BrokerID) bool{im.eligible, im.unfenced} {
			for _, id := range order { // in order of preference
				if slices.Contains(list, id) && may(id) {
					return id, true
				}
			}
		}
	}
	return NoBroker, false
}

// elect sets p's leader but not its epochs. A leader from the ELR becomes the whole ISR. The old ISR moves to the ELR, since it
// also has all committed records.
func (p *Partition) elect(im *Image) bool {
	id, ok := im.NextLeader(p)
	if !ok {
		return false
	}
	if !slices.Contains(p.ISR, id) {
		p.ELR = without(inReplicaOrder(p.Replicas, append(slices.Clip(p.ISR), p.ELR...)), id)
		p.ISR = []BrokerID{id}
	}
	p.Leader = id
	return true
}

// unfenced reports whether a broker is registered and not fenced.
func (im *Image) unfenced(id BrokerID) bool {
	b, ok := im.Broker(id)
	return ok && !b.Fenced
}

// eligible reports whether a broker is registered, unfenced and not draining.
func (im *Image) eligible(id BrokerID) bool {
	b, ok := im.Broker(id)
	return ok && !b.Fenced && !b.Draining
}

// reuseOrClone returns old if list equals it, so that images share unchanged lists; otherwise a
// copy of list.
func reuseOrClone(old, list []BrokerID) []BrokerID {
	if slices.Equal(old, list) {
		return old
	}
	return slices.Clone(list)
}

// inReplicaOrder returns the replicas that are in list, in the order of replicas.
func inReplicaOrder(replicas, list []BrokerID) []BrokerID {
	if len(list) == 0 {
		return nil
	}
	out := make([]BrokerID, 0, len(list))
	for _, id := range replicas {
		if slices.Contains(list, id) {
			out = append(out, id)
		}
	}
	return out
}

func without(list []BrokerID, id BrokerID) []BrokerID {
	if !slices.Contains(list, id) {
		return list
	}
	if len(list) == 1 {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(list), func(o BrokerID) bool { return o == id })
}

func isValidReplicaList(ids []BrokerID) bool {
	for i, id := range ids {
		if id < 0 || slices.Contains(ids[:i], id) {
			return false
		}
	}
	return len(ids) > 0
}

func overlap(a, b []BrokerID) bool {
	return slices.ContainsFunc(a, func(id BrokerID) bool { return slices.Contains(b, id) })
}

// changeTopics updates partitions of all topics. For each topic, the argument of returns a function
// that updates a partition, or nil to skip the topic. The update function edits a copy of a
// partition and reports whether it changed anything.
func (im *Image) changeTopics(of func(*Topic) func(*Partition) bool) []TopicChange {
	var changes []TopicChange
	for t := range im.Topics() {
		change := of(t)
		if change == nil {
			continue
		}
		if next := t.withEditedPartitions(change); next != t {
			changes = append(changes, TopicChange{t.ID, t.Name, t, next})
		}
	}
	im.putTopics(changes)
	return changes
}

// withEditedPartitions returns a copy of t in which change has edited the partitions, or t itself
// if it changed none.
func (t *Topic) withEditedPartitions(change func(*Partition) bool) *Topic {
	next := t
	var p Partition // declared outside the loop, because it escapes to the heap
	for i := range t.Partitions {
		if p = t.Partitions[i]; !change(&p) {
			continue
		}
		if next == t {
			next = &Topic{ID: t.ID, Name: t.Name, Partitions: slices.Clone(t.Partitions)}
		}
		p.PartitionEpoch++
		next.Partitions[i] = p
	}
	return next
}
