package applycmd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
)

// cluster is a client with the command's context, which has no deadline.
type cluster struct {
	ops.Client
	ctx context.Context
}

// withTimeout returns the context for the requests about one resource. There may be thousands of
// resources, so each gets the whole timeout.
func (c cluster) withTimeout() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.ctx, c.Timeout)
}

// plan holds the differences between the manifests and the cluster, and the changes that end them.
type plan struct {
	cluster
	want  *desiredState
	prune bool
	// surplus is what --prune-access removes. It is nil without that flag.
	surplus *surplus
	users   map[string]ops.Credentials // the stored credentials of the users in the files
	// missing is the error for the users that do not exist and have no password in the files.
	missing error

	steps   []step
	changes []ops.Alteration // of settings
	stages  []*stage         // in the order in which they run
	risks   []string         // losses of the parts together
	// accessChange sums up the parts that change users and ACLs.
	accessChange ops.AccessChange
}

// stage is the change that makes some of the steps.
type stage struct {
	ops.Change
	// accepted is nil if the brokers take or refuse all of the part's steps together.
	accepted func(step) bool
	// access marks ACLs and users. Each relies on those before it, so a failure stops the rest.
	access bool
	status string // empty if it has not run
}

func (p *stage) statusOf(s step) string {
	if p.status == "" || p.accepted != nil && !p.accepted(s) {
		return ops.Failed
	}
	return p.status
}

// prunedRecords says which records are deleted because the files omit a setting.
func (p *plan) prunedRecords(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	return configops.ImpliedLosses(ctx, p.Client, p.changes, func(a ops.Alteration) bool {
		_, stated := p.want.settings[a.Resource][a.Key]
		return stated
	})
}

// change joins the parts. A script is warned of the losses that the files state, and not asked.
func (p *plan) change(noWait bool) ops.Change {
	all := ops.ValidatedChange(func(ctx context.Context, dry bool) error {
		return p.run(ctx, ops.Runner{DryRun: dry, NoWait: noWait, Timeout: p.Timeout})
	}, func(context.Context) error { return nil }) // each part has been confirmed
	all.Losses, all.ApprovalWord, all.Explicit, all.NoTimeout = p.losses, cmp.Or(p.stages[0].ApprovalWord, "delete"), true, true
	all.ImpliedLosses = p.prunedRecords
	if slices.ContainsFunc(p.stages, func(x *stage) bool { return x.access }) {
		all.ApprovalWord = "apply"
	}
	return all
}

func (p *plan) losses(ctx context.Context) (all []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	for _, x := range p.stages {
		if x.Losses == nil {
			continue
		}
		lines, err := x.Losses(ctx)
		if err != nil {
			return nil, err
		}
		all = append(all, lines...)
	}
	return append(all, p.risks...), nil
}

// run confirms each part before the next one starts: a new topic must get the new defaults, and the
// last parts may end the caller's access. It waits only once for a broker that lags, and gives up
// once the cluster does not answer.
func (p *plan) run(ctx context.Context, r ops.Runner) error {
	var accessFailed, lagging, unresponsive bool
	made := 0
	err := exit.ForEach(p.stages, func(x *stage) (err error) {
		if unresponsive || accessFailed && x.access {
			return nil
		}
		x.Losses = nil // the user has seen them
		x.status, err = r.Run(ctx, x.Change)
		if x.status == ops.Unconfirmed || x.status == ops.Done && lagging {
			x.status, lagging, r.NoWait = ops.Unconfirmed, true, true
		}
		if x.status != ops.Failed {
			made++
		}
		unresponsive = ctx.Err() != nil || x.status == ops.Failed && errors.Is(err, context.DeadlineExceeded)
		if x.access && err != nil {
			accessFailed = true
			return exit.Wrap("stopped applying ACL and user changes", err)
		}
		return err
	})
	return ops.PartialFailure(made, err)
}
