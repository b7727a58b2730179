package configops

import (
	"context"
	"slices"

	"github.com/karstlog/karst/ops"
)

// ImpliedLosses is Losses without what the stated changes would delete by themselves. The other
// changes are those that the user has only implied, by omitting a setting from a manifest.
func ImpliedLosses(ctx context.Context, c ops.Client, changes []ops.Alteration, stated func(ops.Alteration) bool,
) (lines []string) {
	c.Warn = func(string, ...any) {} // the change itself warns
	implied := slices.DeleteFunc(slices.Clone(changes), stated)
	if slices.ContainsFunc(implied, mayShorten) {
		accepted := slices.DeleteFunc(slices.Clone(changes), func(a ops.Alteration) bool { return !stated(a) })
		lines = topicLosses(ctx, c, changes, accepted)
	}
	return append(lines, deadLetterLosses(ctx, c, implied)...)
}

// beyond returns the rules of c that are stricter than those of accepted.
func (c tightening) beyond(accepted tightening) tightening {
	if !c.ms.below(accepted.ms) {
		c.ms = limit{}
	}
	if !c.bytes.below(accepted.bytes) {
		c.bytes = limit{}
	}
	c.compacts, c.untiers = c.compacts && !accepted.compacts, c.untiers && !accepted.untiers
	return c
}
