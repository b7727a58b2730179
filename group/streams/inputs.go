package streams

import "github.com/karstlog/karst/group/roster"

// Inputs returns the partitions, by topic, that a member's active tasks read.
func (g *Group) Inputs(m *member) roster.Set[string] {
	inputs := roster.Set[string]{}
	if g.layout != nil {
		g.addInputs(inputs, assignmentOf(m.Assigned).Active)
	}
	return inputs
}
