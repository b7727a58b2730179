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
// resources, so the timeout applies to each one separately.
func (c cluster) withTimeout() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.ctx, c.Timeout)
}

// plan holds the differences between the manifests and the cluster, and the changes that resolve
// them.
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
	changes []ops.ConfigAlteration // of settings
	stages  []*stage               // in execution order
	risks   []string               // losses caused by the stages in combination
	// accessChange summarizes the stages that change users and ACLs.
	accessChange ops.AccessChange
}

// stage is one change to the cluster, which applies one or more steps of the plan.
type stage struct {
	ops.Change
	// accepted reports whether the brokers accepted a step. It is nil if they accept or reject all
	// steps of the stage together.
	accepted func(step) bool
	// access marks a stage that changes ACLs or users. Each such stage depends on the earlier ones,
	// so a failure stops the rest.
	access bool
	status string // empty until the stage has run
}

func (p *stage) statusOf(s step) string {
	if p.status == "" || p.accepted != nil && !p.accepted(s) {
		return ops.ChangeFailed
	}
	return p.status
}

// prunedRecords describes the records that will be deleted because --prune resets a setting that
// the files omit.
func (p *plan) prunedRecords(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	return configops.DescribeIndirectDataLoss(ctx, p.Client, p.changes, func(a ops.ConfigAlteration) bool {
		_, stated := p.want.settings[a.Resource][a.Key]
		return stated
	})
}

// change combines all stages into one change. For data loss that follows from a value in the files,
// a script gets a warning and does not need --yes.
func (p *plan) change(noWait bool) ops.Change {
	all := ops.ChangeWithDryRun(func(ctx context.Context, dry bool) error {
		return p.run(ctx, ops.ChangeRunner{DryRun: dry, NoWait: noWait, Timeout: p.Timeout})
	}, func(context.Context) error { return nil }) // each stage has been confirmed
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

// run runs the stages in order, and confirms each before it starts the next: a new topic must get
// the new defaults, and the last stages may remove the caller's own access. It waits only once for
// a lagging broker, and skips the remaining stages if the cluster stops responding.
func (p *plan) run(ctx context.Context, r ops.ChangeRunner) error {
	var accessFailed, lagging, unresponsive bool
	made := 0
	err := exit.ForEach(p.stages, func(x *stage) (err error) {
		if unresponsive || accessFailed && x.access {
			return nil
		}
		x.Losses = nil // the user has seen them
		x.status, err = r.Run(ctx, x.Change)
		if x.status == ops.ChangeUnconfirmed || x.status == ops.ChangeDone && lagging {
			x.status, lagging, r.NoWait = ops.ChangeUnconfirmed, true, true
		}
		if x.status != ops.ChangeFailed {
			made++
		}
		unresponsive = ctx.Err() != nil || x.status == ops.ChangeFailed && errors.Is(err, context.DeadlineExceeded)
		if x.access && err != nil {
			accessFailed = true
			return exit.Wrap("stopped applying ACL and user changes", err)
		}
		return err
	})
	return ops.PartialFailure(made, err)
}
