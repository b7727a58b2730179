package cluster

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// Decide lets other packages propose commands of their own. It calls decision with an image that
// has every acknowledged change, and proposes the resulting command. After a conflict it calls
// decision again. A nil command means that there is nothing to do.
func (a *Admin) Decide(ctx context.Context, decision func(controller.View) (metadata.Command, error)) error {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return err
	}
	return a.log.decideAndPropose(ctx, decision)
}
