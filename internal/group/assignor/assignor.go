// Package assignor implements the server-side assignors of consumer groups (KIP-848), Uniform and
// Range. They compute a group's target assignment. Their priorities are, in order: balance, rack
// locality, and stickiness. The package is pure, and equal input gives equal output.
package assignor

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Topic is a topic that exists and has subscribers.
type Topic struct {
	Name  string
	ID    uuid.UUID
	Racks [][]string // replica racks, by partition
}

// Subscription is a sorted list of topic names. Members with equal lists should share one, which saves time.
type Subscription struct{ Topics []string }

// Has reports whether the list contains a topic.
func (s *Subscription) Has(topic string) bool {
	_, ok := slices.BinarySearch(s.Topics, topic)
	return ok
}

// Member is a member of the group.
type Member struct {
	ID, InstanceID, Rack string
	Subscription         *Subscription
	Previous             membership.Partitions // the member's previous target assignment
}

// Func is an assignor. It assigns every partition to one subscriber, and returns the target
// assignments in the order of the members.
type Func func(topics []Topic, members []Member) []membership.Partitions

// ByName holds the assignors under the names that clients use.
var ByName = map[string]Func{"uniform": Uniform, "range": Range}

// rackSet has one bit for each rack that has members. Racks beyond the first 64 are ignored.
type rackSet uint64

type member struct {
	*Member
	rack   rackSet
	load   int
	target membership.Partitions
}

// subscriptionClass is a set of members that share a subscription.
type subscriptionClass struct {
	id      int
	members []*member
}

type topic struct {
	*Topic
	classes     []*subscriptionClass
	subscribers int
	partitions  []*partition
}

type partition struct {
	topic           *topic
	racks           rackSet
	previous, owner *member // nil: none
}

func (p *partition) assignTo(m *member) {
	if p.owner != nil {
		p.owner.load--
	}
	p.owner = m
	m.load++
}

// assignmentInput is the input of an assignor, with pointers between members, topics and partitions
// for quick lookups.
type assignmentInput struct {
	topics  []*topic
	members []*member
}

func newAssignmentInput(topics []Topic, members []Member) *assignmentInput {
	pr := &assignmentInput{}
	byName, byID := map[string]*topic{}, map[uuid.UUID]*topic{}
	for i := range topics {
		t := &topic{Topic: &topics[i]}
		byName[t.Name], byID[t.ID], pr.topics = t, t, append(pr.topics, t)
	}
	racks, classes := map[string]rackSet{}, map[*Subscription]*subscriptionClass{}
	for i := range members {
		m := &member{Member: &members[i], target: membership.Partitions{}}
		if m.Rack != "" && racks[m.Rack] == 0 {
			racks[m.Rack] = 1 << len(racks)
		}
		c := classes[m.Subscription]
		if c == nil {
			c = &subscriptionClass{id: i}
			classes[m.Subscription] = c
			for _, name := range m.Subscription.Topics {
				if t := byName[name]; t != nil {
					t.classes = append(t.classes, c)
				}
			}
		}
		m.rack, c.members, pr.members = racks[m.Rack], append(c.members, m), append(pr.members, m)
	}
	for _, t := range pr.topics {
		t.initPartitions(racks)
	}
	pr.topics = slices.DeleteFunc(pr.topics, func(t *topic) bool { return t.subscribers == 0 })
	slices.SortFunc(pr.topics, func(a, b *topic) int { return cmp.Or(a.subscribers-b.subscribers, cmp.Compare(a.Name, b.Name)) })
	for _, m := range pr.members {
		for id, i := range m.Previous.All() {
			if t := byID[id]; t != nil && i >= 0 && int(i) < len(t.partitions) && m.Subscription.Has(t.Name) {
				t.partitions[i].previous = m
			}
		}
	}
	return pr
}

func (t *topic) initPartitions(racks map[string]rackSet) {
	for _, c := range t.classes {
		t.subscribers += len(c.members)
	}
	for _, names := range t.Racks {
		p := &partition{topic: t}
		for _, name := range names {
			p.racks |= racks[name]
		}
		t.partitions = append(t.partitions, p)
	}
}

// leastLoaded returns the topic's subscriber with the fewest partitions, or nil. Unless racks is
// empty, only subscribers in one of those racks count.
func (t *topic) leastLoaded(racks rackSet) (best *member) {
	for _, c := range t.classes {
		for _, m := range c.members {
			if (best == nil || m.load < best.load) && (racks == 0 || racks&m.rack != 0) {
				best = m
			}
		}
	}
	return best
}

func (pr *assignmentInput) targets() []membership.Partitions {
	for _, t := range pr.topics {
		for i, p := range t.partitions {
			p.owner.target.Add(t.ID, int32(i))
		}
	}
	out := make([]membership.Partitions, len(pr.members))
	for i, m := range pr.members {
		out[i] = m.target
	}
	return out
}
