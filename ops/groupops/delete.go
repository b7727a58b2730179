package groupops

import (
	"context"

	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
)

// Delete deletes groups with their offsets, and returns the outcome of each.
func Delete(ctx context.Context, c ops.Client, names ...string) map[string]error {
	resp, err := c.Admin.DeleteGroups(ctx, names...)
	out := map[string]error{}
	for _, name := range names {
		r, found := resp[name]
		out[name] = fault.Item(found, r.Err, err)
	}
	return out
}
