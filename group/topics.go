package group

import (
	"maps"
	"slices"
)

// Subscriptions lists the topics that the members are known to subscribe to, sorted.
func (g *Group) Subscriptions() []string {
	if m := g.runner.members; m != nil {
		return m.Subscriptions()
	}
	return slices.Sorted(maps.Keys(g.classic.topics.names))
}
