package group

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"
)

// never means that there is no deadline.
const never = time.Duration(1<<63 - 1)

// member is one member of a classic group.
type member struct {
	id         string
	instanceID string // empty: dynamic
	client     client
	session    time.Duration
	rebalance  time.Duration
	protocols  []Protocol
	assignment []byte

	deadline    time.Duration // when the session ends, unless a call is parked
	join        CallID        // the parked JoinGroup, 0: none
	sync        CallID        // the parked SyncGroup, 0: none
	isNew       bool          // first rebalance: the session can expire even while a call is parked
	syncPending bool          // got a JoinGroup response and has not sent SyncGroup yet
}

// client identifies a member's client, for display.
type client struct {
	id, host string
}

// awaitsResponse reports whether the member is waiting for a response from the coordinator. It
// cannot send heartbeats meanwhile, so its session is suspended.
func (m *member) awaitsResponse() bool { return m.join != 0 || m.sync != 0 }

// expired reports whether the session is over.
func (m *member) expired(mono time.Duration) bool {
	return mono >= m.deadline && (m.isNew || !m.awaitsResponse())
}

// metadata returns the metadata that the member sent for a protocol.
func (m *member) metadata(protocol string) []byte {
	for _, p := range m.protocols {
		if p.Name == protocol {
			return p.Metadata
		}
	}
	return nil
}

// sameProtocols reports whether the member's protocols are unchanged.
func (m *member) sameProtocols(ps []Protocol) bool {
	return slices.EqualFunc(m.protocols, ps, func(a, b Protocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
}

// classic holds the members of a group with the classic protocol. It can be ahead of the committed
// records.
type classic struct {
	state        State // Empty when there is nothing yet
	generation   int32
	since        int64 // when the state began, milliseconds; -1 unknown
	protocolType string
	protocol     string
	leader       string // member id; empty: none yet

	members   map[string]*member
	instances map[string]string // instance id -> member id
	supported map[string]int    // protocol -> members that support it
	joining   int               // members with a parked JoinGroup
	reserved  pendingMemberIDs
	topics    topics // subscribed
	round     runningRebalance
	history   []Rebalance
	wake      time.Duration // lower bound of the next deadline
}

func newClassic() classic {
	return classic{since: -1, topics: topics{known: true}, wake: never}
}

// noteDeadline registers a deadline at the time d, so that Tick runs no later than that.
func (c *classic) noteDeadline(d time.Duration) { c.wake = min(c.wake, d) }

// insert adds a member.
func (c *classic) insert(m *member) {
	if c.members == nil { // groups of other types never need them
		c.members, c.instances, c.supported = map[string]*member{}, map[string]string{}, map[string]int{}
	}
	c.members[m.id] = m
	if m.instanceID != "" {
		c.instances[m.instanceID] = m.id
	}
	if m.join != 0 {
		c.joining++
	}
	c.countProtocols(m.protocols, 1)
	c.noteDeadline(m.deadline)
}

// remove deletes a member. The caller must reply to its parked calls.
func (c *classic) remove(m *member) {
	delete(c.members, m.id)
	if m.instanceID != "" && c.instances[m.instanceID] == m.id {
		delete(c.instances, m.instanceID)
	}
	if m.join != 0 {
		c.joining--
	}
	c.countProtocols(m.protocols, -1)
	if c.leader == m.id {
		c.leader = ""
	}
}

// countProtocols updates the number of members that support each protocol.
func (c *classic) countProtocols(ps []Protocol, by int) {
	for _, p := range ps {
		if c.supported[p.Name] += by; c.supported[p.Name] == 0 {
			delete(c.supported, p.Name)
		}
	}
}

// admitsProtocols reports whether a member with these protocols is compatible with the group.
func (c *classic) admitsProtocols(protocolType string, ps []Protocol) bool {
	if protocolType == "" || len(ps) == 0 {
		return false
	}
	if len(c.members) == 0 {
		return true
	}
	return protocolType == c.protocolType &&
		slices.ContainsFunc(ps, func(p Protocol) bool { return c.supported[p.Name] == len(c.members) })
}

// chooseProtocol picks the protocol of the next generation. Each member votes for the first
// protocol in its list that all members support. The leader's preference breaks ties.
func (c *classic) chooseProtocol() string {
	votes := map[string]int{}
	for _, m := range c.members {
		for _, p := range m.protocols {
			if c.supported[p.Name] == len(c.members) {
				votes[p.Name]++
				break
			}
		}
	}
	rank := map[string]int{}
	if m := c.members[c.leader]; m != nil {
		for i, p := range m.protocols {
			rank[p.Name] = i
		}
	}
	names := slices.SortedFunc(maps.Keys(votes), func(a, b string) int {
		return cmp.Or(votes[b]-votes[a], rank[a]-rank[b], cmp.Compare(a, b))
	})
	if len(names) == 0 {
		return ""
	}
	return names[0]
}

// sortedMembers lists the members by id, so that decisions are deterministic.
func (c *classic) sortedMembers() []*member {
	return slices.SortedFunc(maps.Values(c.members), func(a, b *member) int { return cmp.Compare(a.id, b.id) })
}

// maxRebalanceTimeout returns the longest rebalance timeout of any member.
func (c *classic) maxRebalanceTimeout() time.Duration {
	var d time.Duration
	for _, m := range c.members {
		d = max(d, m.rebalance)
	}
	return d
}

// checkMemberIDs validates the caller's ids. A fenced instance id takes precedence over an unknown
// member id.
func (c *classic) checkMemberIDs(memberID, instanceID string) (*member, error) {
	if instanceID != "" {
		id, ok := c.instances[instanceID]
		if !ok {
			return nil, ErrUnknownMember
		}
		if id != memberID {
			return nil, ErrFencedInstance
		}
	}
	m := c.members[memberID]
	if m == nil {
		return nil, ErrUnknownMember
	}
	return m, nil
}

// checkGeneration validates the caller's ids and generation. A member in its first rebalance has no
// generation yet.
func (c *classic) checkGeneration(memberID, instanceID string, generation int32) (*member, error) {
	m, err := c.checkMemberIDs(memberID, instanceID)
	if err != nil {
		return nil, err
	}
	if m.isNew || generation != c.generation {
		return nil, ErrIllegalGeneration
	}
	return m, nil
}

// renewSession starts the member's session again.
func (c *classic) renewSession(m *member, now ClockReading) {
	m.deadline = now.Mono + m.session
	c.noteDeadline(m.deadline)
}

// enterState moves the group into the state s.
func (c *classic) enterState(s State, now ClockReading) {
	c.state, c.since = s, now.Wall
}

// topics are the topics that the members subscribe to.
type topics struct {
	known bool // false: some member's metadata is not a subscription
	names map[string]struct{}
}

// collectSubscriptions finds out what the members of the new generation subscribe to.
func (c *classic) collectSubscriptions() {
	c.topics = topics{known: true, names: map[string]struct{}{}}
	if len(c.members) > 0 && c.protocolType != consumerType {
		c.topics.known = false
		return
	}
	for _, m := range c.members {
		names, err := SubscribedTopics(m.metadata(c.protocol))
		if err != nil {
			c.topics = topics{}
			return
		}
		for _, n := range names {
			c.topics.names[n] = struct{}{}
		}
	}
}

// Subscribed reports whether members read the topic, as far as the coordinator knows. Consumers
// whose subscription cannot be parsed may read any topic. Members that are not consumers subscribe
// to nothing.
func (g *Group) Subscribed(topic string) bool {
	if m := g.runner.members; m != nil {
		return m.Subscribed(topic)
	}
	c := &g.classic
	if !c.topics.known {
		return c.protocolType == consumerType
	}
	_, ok := c.topics.names[topic]
	return ok
}

// pendingMemberIDs holds the ids that were handed out to new members who have not joined with them
// yet (KIP-394), and when each is dropped.
type pendingMemberIDs map[string]time.Duration

// maxReserved limits the member ids that were handed out to clients which have not joined with
// them. At the limit, the id that expires first is evicted.
const maxReserved = 10_000

// add keeps a member id valid for a JoinGroup until the given time.
func (r *pendingMemberIDs) add(id string, until time.Duration) {
	if *r == nil {
		*r = pendingMemberIDs{}
	}
	if len(*r) >= maxReserved {
		first, at := "", never
		for k, d := range *r {
			if d < at || d == at && k < first {
				first, at = k, d
			}
		}
		delete(*r, first)
	}
	(*r)[id] = until
}
