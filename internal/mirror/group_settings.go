package mirror

import (
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// A group's settings determine which records it receives, so they are copied together with its
// offsets. A mirror stores the groups whose settings it has copied, but not which settings those
// were. A group that is active only at the source therefore gets exactly the source's settings,
// which also removes any setting that the source has removed at any time. A group that is in use
// locally gets only the settings that it does not have yet.

// GroupSettings are the settings that are explicitly set on a group at the source.
type GroupSettings struct {
	Group    string
	Values   Fact[map[string]string]
	UsedHere bool // the group has members here, or offsets that this mirror does not manage
}

// SyncCommand returns the command that copies the settings, which sets and deletes nothing if they
// are up to date. Each reason in skipped is about a value that is not copied.
func (s GroupSettings) SyncCommand(v controller.View) (change metadata.SetConfigs, skipped []string) {
	resource := metadata.Resource{Type: metadata.ResourceGroup, Name: s.Group}
	local, values := v.Image.Configs(resource), s.Values.Value()
	var removals, sets []controller.ConfigOp
	for _, name := range slices.Sorted(maps.Keys(local)) {
		_, listed := values[name]
		if gone := entryOf(s.Values, name, listed).IsAbsent(); gone && !s.UsedHere {
			removals = append(removals, controller.ConfigOp{Name: name, Op: controller.ConfigOpDelete})
		} else if gone {
			skipped = append(skipped, fmt.Sprintf("is in use in this cluster and keeps its %s setting, which is not "+
				"set on the source", name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values[name]
		have, set := local[name]
		if !set || have != value && !s.UsedHere {
			sets = append(sets, controller.ConfigOp{Name: name, Op: controller.ConfigOpSet, Value: &value})
		} else if have != value {
			skipped = append(skipped,
				fmt.Sprintf("is in use in this cluster and keeps %s=%s; the source has %s", name, have, value))
		}
	}
	all := slices.DeleteFunc(slices.Concat(removals, sets), func(op controller.ConfigOp) bool {
		return !config.CopyPolicyOf(config.ScopeGroup, op.Name).AppliesToMirror()
	})
	if len(all) == 0 {
		return change, skipped
	}
	if whole, err := v.AlterConfigs(controller.ConfigChange{Resource: resource, Ops: all}); err == nil {
		return whole, skipped
	}
	// One rejected value must not prevent the others from being set. Two values can depend on each
	// other, so a rejected value is tried again after the others.
	var accepted []controller.ConfigOp
	accept := func(op controller.ConfigOp) error {
		next, err := v.AlterConfigs(controller.ConfigChange{Resource: resource, Ops: append(slices.Clip(accepted), op)})
		if err == nil {
			change, accepted = next, append(accepted, op)
		}
		return err
	}
	for _, op := range slices.DeleteFunc(all, func(op controller.ConfigOp) bool { return accept(op) == nil }) {
		if err := accept(op); err != nil {
			skipped = append(skipped, fmt.Sprintf("cannot use the source's value of %s: %v", op.Name, err))
		}
	}
	return change, skipped
}
