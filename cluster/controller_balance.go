package cluster

import (
	"context"

	"github.com/karstlog/karst/cluster/autobalance"
	"github.com/karstlog/karst/cluster/controller"
)

// Balancer implements karst.balance=auto. A higher layer provides it, because it needs the sizes of
// partitions and disks, which this package does not know.
type Balancer interface {
	// Step is called by the controller once a second while balancing is on, one call at a time.
	// first is set in the first call after a change of controller or after balancing was switched
	// on.
	Step(ctx context.Context, first bool)
}

// SetBalancer sets the Balancer that the controller calls. It must be called before Run.
func (c *Cluster) SetBalancer(b Balancer) { c.loop.balancer = b }

// runBalancer deletes the throttles of reassignments that have ended, and calls Balancer.Step.
func (t *controllerTerm) runBalancer(ctx context.Context) {
	v := t.log.view()
	t.proposeInTerm(ctx, controller.DeleteEndedThrottles(v))
	if t.balancer == nil || !autobalance.Enabled(v.ConfigLayers()) {
		t.balanced = false
		return
	}
	if !t.balancing.CompareAndSwap(false, true) {
		return
	}
	first := !t.balanced
	t.balanced = true
	t.work.Go(func() {
		defer t.balancing.Store(false)
		t.balancer.Step(ctx, first)
	})
}
