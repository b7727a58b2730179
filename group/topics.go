package group

import (
	"maps"
	"slices"
)

// Subscriptions lists the topics that the members are known to subscribe to, sorted.
func (g *Group) Subscriptions() []string { return slices.Sorted(maps.Keys(g.class.topics.names)) }
