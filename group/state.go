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
	NotReady    // a streams group lacks topics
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

// State is the group's state as clients are told.
func (g *Group) State() State {
	if m := g.runner.members; m != nil {
		return m.State()
	}
	if !g.exists() {
		return Dead
	}
	return g.classic.state
}

// MemberCount is how many members the group has.
func (g *Group) MemberCount() int {
	if m := g.runner.members; m != nil {
		return m.Len()
	}
	return len(g.classic.members)
}
