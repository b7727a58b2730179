package metadata

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/internal/util/radix"
	"github.com/karstlog/karst/internal/util/uuid"
)

// TopicChange is one topic that was created (Before is nil), changed, or deleted (After is nil).
type TopicChange struct {
	ID            uuid.UUID
	Name          string
	Before, After *Topic
}

// Delta is the difference between two images. Its lists are in the order in which the items first
// changed.
type Delta struct {
	Topics    []TopicChange
	Brokers   []BrokerID // registered, changed or unregistered
	Configs   []Resource // resources whose settings changed; see also PseudoBrokers
	ClusterID bool
	Txns      bool // a transactional id changed
	Security  bool // a user, ACL, quota or token, or the first use of a feature
	Mirrors   bool // a mirror or one of its topics
	// Archives lists the partitions whose archive pointer changed. A deleted topic has no entries.
	Archives  []PartitionID
	Ownership bool // the cluster's ownership of the object store changed
	Restore   bool

	// PseudoBrokers are the changed pseudo-brokers: resources that store revocations or the
	// balancer's state instead of settings. ThrottlesChanged interprets them.
	PseudoBrokers []Resource
}

func (d *Delta) addConfig(r Resource) {
	if r.isPseudoBroker() {
		d.PseudoBrokers = append(d.PseudoBrokers, r)
	} else {
		d.Configs = append(d.Configs, r)
	}
}

// ThrottlesChanged reports whether any ReassignmentThrottle changed.
func (d Delta) ThrottlesChanged() bool {
	return slices.Contains(d.PseudoBrokers, ReassignmentThrottlesResource)
}

// IsEmpty reports whether nothing changed.
func (d Delta) IsEmpty() bool {
	return len(d.Topics) == 0 && len(d.Brokers) == 0 && len(d.Configs) == 0 && len(d.PseudoBrokers) == 0 &&
		!d.ClusterID && !d.Txns && !d.Security && !d.Mirrors && len(d.Archives) == 0 && !d.Ownership && !d.Restore
}

// Merge returns the combined change of d followed by next.
func (d Delta) Merge(next Delta) Delta {
	var m DeltaMerger
	m.Add(d)
	m.Add(next)
	return m.Take()
}

// DeltaMerger combines consecutive deltas. It holds one entry for each item that changed, however
// often it did; a topic that was created and deleted meanwhile is dropped. The zero value is ready
// to use.
type DeltaMerger struct {
	topics    []TopicChange // an entry whose Before and After are both nil is dropped
	dropped   int
	topicAt   map[uuid.UUID]int
	brokers   []BrokerID
	seen      map[BrokerID]struct{}
	configs   []Resource
	configAt  map[Resource]struct{}
	clusterID bool
	txns      bool
	security  bool
	mirrors   bool
	archives  []PartitionID
	archived  map[PartitionID]struct{}
	ownership bool
	restore   bool
}

// Add merges the next delta into those added before.
func (m *DeltaMerger) Add(d Delta) {
	if m.topicAt == nil {
		m.topicAt = map[uuid.UUID]int{}
		m.seen = map[BrokerID]struct{}{}
		m.configAt = map[Resource]struct{}{}
	}
	for _, t := range d.Topics {
		m.addTopic(t)
	}
	for _, b := range d.Brokers {
		if _, ok := m.seen[b]; !ok {
			m.seen[b] = struct{}{}
			m.brokers = append(m.brokers, b)
		}
	}
	for _, r := range slices.Concat(d.Configs, d.PseudoBrokers) {
		if _, ok := m.configAt[r]; !ok {
			m.configAt[r] = struct{}{}
			m.configs = append(m.configs, r)
		}
	}
	for _, id := range d.Archives {
		m.addArchive(id)
	}
	m.ownership = m.ownership || d.Ownership
	m.restore = m.restore || d.Restore
	m.clusterID = m.clusterID || d.ClusterID
	m.txns = m.txns || d.Txns
	m.security = m.security || d.Security
	m.mirrors = m.mirrors || d.Mirrors
}

func (m *DeltaMerger) addArchive(id PartitionID) {
	if m.archived == nil {
		m.archived = map[PartitionID]struct{}{}
	}
	if _, ok := m.archived[id]; !ok {
		m.archived[id] = struct{}{}
		m.archives = append(m.archives, id)
	}
}

func (m *DeltaMerger) addTopic(t TopicChange) {
	i, ok := m.topicAt[t.ID]
	if !ok {
		m.topicAt[t.ID] = len(m.topics)
		m.topics = append(m.topics, t)
		return
	}
	m.topics[i].After = t.After
	if m.topics[i].Before == nil && t.After == nil {
		delete(m.topicAt, t.ID)
		m.dropped++
		if m.dropped > 64 && m.dropped > len(m.topics)/2 {
			m.compact()
		}
	}
}

func (m *DeltaMerger) compact() {
	m.topics = slices.DeleteFunc(m.topics, func(t TopicChange) bool { return t.Before == nil && t.After == nil })
	m.dropped = 0
	for i := range m.topics {
		m.topicAt[m.topics[i].ID] = i
	}
}

// Take returns the merged delta and resets the DeltaMerger.
func (m *DeltaMerger) Take() Delta {
	if m.dropped > 0 {
		m.compact()
	}
	d := Delta{
		Topics: m.topics, Brokers: m.brokers,
		ClusterID: m.clusterID, Txns: m.txns, Security: m.security, Mirrors: m.mirrors,
		Archives: m.archives, Ownership: m.ownership, Restore: m.restore,
	}
	for _, r := range m.configs {
		d.addConfig(r)
	}
	*m = DeltaMerger{}
	return d
}

// Diff returns the delta between any two images. Topics are sorted by name.
func Diff(from, to *Image) Delta {
	var d Delta
	for after := range to.Topics() {
		before, _ := from.TopicByID(after.ID)
		if before == nil || before != after && !before.equal(after) {
			d.Topics = append(d.Topics, TopicChange{after.ID, after.Name, before, after})
		}
	}
	for before := range from.Topics() {
		if _, ok := to.TopicByID(before.ID); !ok {
			d.Topics = append(d.Topics, TopicChange{before.ID, before.Name, before, nil})
		}
	}
	slices.SortFunc(d.Topics, func(a, b TopicChange) int { return topicOrder(a, b) })
	for _, after := range to.brokers {
		if before, ok := from.Broker(after.ID); !ok || before.sum() != after.sum() {
			d.Brokers = append(d.Brokers, after.ID)
		}
	}
	for _, before := range from.brokers {
		if _, ok := to.Broker(before.ID); !ok {
			d.Brokers = append(d.Brokers, before.ID)
		}
	}
	for c := range radix.Values(to.configs) {
		if from.ConfigVersion(c.resource) != c.version {
			d.addConfig(c.resource)
		}
	}
	for c := range radix.Values(from.configs) {
		if to.ConfigVersion(c.resource) == 0 {
			d.addConfig(c.resource)
		}
	}
	d.ClusterID = from.clusterID != to.clusterID
	d.Txns = from.txns != to.txns && !sameTxns(from, to)
	d.Security = from.security.checksum != to.security.checksum
	d.Restore = from.restore.version() != to.restore.version()
	d.Mirrors = from.mirrors.checksum != to.mirrors.checksum
	d.Archives, d.Ownership = diffPointers(from, to), from.archives.ownership != to.archives.ownership
	return d
}

// topicOrder sorts by name, and puts the deletion of a topic before the creation of another one of that name.
func topicOrder(a, b TopicChange) int {
	if c := cmp.Compare(a.Name, b.Name); c != 0 {
		return c
	}
	if (a.After == nil) != (b.After == nil) {
		if a.After == nil {
			return -1
		}
		return 1
	}
	return a.ID.Compare(b.ID)
}

func (t *Topic) equal(o *Topic) bool {
	return t.ID == o.ID && t.Name == o.Name && slices.EqualFunc(t.Partitions, o.Partitions, partitionEqual)
}

func partitionEqual(a, b Partition) bool {
	return a.Leader == b.Leader && a.LeaderEpoch == b.LeaderEpoch && a.PartitionEpoch == b.PartitionEpoch &&
		slices.Equal(a.Replicas, b.Replicas) && slices.Equal(a.ISR, b.ISR) && slices.Equal(a.ELR, b.ELR) &&
		slices.Equal(a.Adding, b.Adding) && slices.Equal(a.Removing, b.Removing) &&
		slices.Equal(a.LastKnown, b.LastKnown) && a.Unverified == b.Unverified &&
		sameIngest(a.Ingest, b.Ingest) && a.Rewind == b.Rewind
}
