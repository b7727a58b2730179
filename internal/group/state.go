package group

// State is a group's state, with Kafka's names.
type State int8

// The states of groups. A group that does not exist is Dead.
const (
	Empty               State = iota // no members; there may be offsets
	PreparingRebalance               // members are asked to join again
	CompletingRebalance              // all have joined, the leader's assignments are awaited
	Stable                           // members have their assignments
	Dead
	Assigning   // the target assignment is out of date
	Reconciling // members are moving to the target assignment
	NotReady    // topics of a streams group are missing
)

// String is the name in DescribeGroups and ListGroups.
func (s State) String() string {
	switch s {
	case Empty:
		return "Empty"
	case PreparingRebalance:
		return "PreparingRebalance"
	case CompletingRebalance:
		return "CompletingRebalance"
	case Stable:
		return "Stable"
	case Assigning:
		return "Assigning"
	case Reconciling:
		return "Reconciling"
	case NotReady:
		return "NotReady"
	default:
		return "Dead"
	}
}

// State returns the group's state as it is reported to clients.
func (g *Group) State() State {
	if m := g.runner.members; m != nil {
		return m.State()
	}
	if !g.exists() {
		return Dead
	}
	return g.classic.state
}

// MemberCount returns the number of members.
func (g *Group) MemberCount() int {
	if m := g.runner.members; m != nil {
		return m.Len()
	}
	return len(g.classic.members)
}

// ProtocolType returns the protocol type of the group's current or most recent members, such as
// "consumer". It is empty if the group never had members.
func (g *Group) ProtocolType() string {
	if g.runner.members != nil {
		return g.runner.typ.String()
	}
	return g.classic.protocolType
}

// Description is a group in a DescribeGroups response.
type Description struct {
	State        State
	ProtocolType string
	Protocol     string // empty unless Stable, like the metadata of the members
	Generation   int32
	Leader       string
	Members      []MemberDescription // by member id
}

// MemberDescription is a member in a DescribeGroups response.
type MemberDescription struct {
	MemberID   string
	InstanceID string
	ClientID   string
	ClientHost string
	Metadata   []byte
	Assignment []byte
}

// Describe returns the group's current state and members.
func (g *Group) Describe() Description {
	c := &g.classic
	d := Description{State: g.State(), ProtocolType: c.protocolType, Generation: c.generation, Leader: c.leader}
	if c.state == Stable {
		d.Protocol = c.protocol
	}
	for _, m := range c.sortedMembers() {
		md := MemberDescription{
			MemberID: m.id, InstanceID: m.instanceID, ClientID: m.client.id, ClientHost: m.client.host, Assignment: m.assignment,
		}
		if c.state == Stable {
			md.Metadata = m.metadata(c.protocol)
		}
		d.Members = append(d.Members, md)
	}
	return d
}
