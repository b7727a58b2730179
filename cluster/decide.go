package cluster

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// Decide is for the packages above this one that have commands of their own. It makes a decision on
// an image with every acknowledged change, and proposes it. After a conflict it decides again. A
// nil command means that there is nothing to do.
func (a *Admin) Decide(ctx context.Context, decision func(controller.View) (metadata.Command, error)) error {
	if err := a.log.catchUp(ctx); err != nil {
		return err
	}
	return a.log.decide(ctx, decision)
}
