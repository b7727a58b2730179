package ops

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/karstlog/karst/internal/ops/operr"
)

// The statuses of a change. Scripts read them.
const (
	Planned     = "planned"   // a dry run
	Unchanged   = "unchanged" // there was nothing to do
	Failed      = "failed"
	Started     = "started"     // the brokers are still at work
	Unconfirmed = "unconfirmed" // it was made, but some broker did not show it in time
	Done        = "done"
)

// Step is one part of a Change. A nil step is left out.
type Step func(context.Context) error

// Then returns a step that runs s and, if that succeeds, next.
func (s Step) Then(next Step) Step {
	return func(ctx context.Context) error {
		if err := s.run(ctx); err != nil {
			return err
		}
		return next.run(ctx)
	}
}

// ProgressStep returns a step in which a command or a page prints how far a change has come.
func ProgressStep(report func()) Step {
	return func(context.Context) error {
		report()
		return nil
	}
}

// Change is a plan, an action and a confirmation. The function that makes one changes nothing. It
// does not know whether this is a dry run, or whether the user has agreed: a Runner does.
type Change struct {
	// Losses says what the change would destroy, a line for each thing. The user is asked if there is
	// any, and agrees by typing Word. It is a function because it may be slow, and is not always
	// needed.
	Losses       func(context.Context) ([]string, error)
	ApprovalWord string
	// Reversible says that the losses include how to undo the change.
	Reversible bool
	// Explicit says that the command itself spells the loss out, as a shorter retention does. A script
	// is then warned, and needs no agreement.
	Explicit bool
	// ImpliedLosses returns the losses of an ordered change that the command does not spell out. A script
	// must agree to those. It may be nil.
	ImpliedLosses func(context.Context) []string
	// AlwaysShowLosses says that the losses count records, which the user is told even after agreeing.
	AlwaysShowLosses bool
	// Precheck fails if the change is certain to fail, so that the user is not asked about it. It changes
	// nothing, and runs only before a question.
	Precheck Step
	// DryRun takes the place of Apply in a dry run, and fails where Apply would.
	DryRun Step
	// Apply makes the change. It is nil if there is nothing to do.
	Apply Step
	// Confirm waits until a new client would see the effect. It is nil if Apply's answer came from the
	// only broker that such a client would ask, such as a coordinator.
	Confirm Step
	// Running reports whether the brokers are still at work after Apply, as when they move replicas.
	Running func() bool
	// NoTimeout says that the steps may take hours, and limit their requests themselves.
	NoTimeout bool
}

// IrreversibleWarning returns the warning with which a question about the change begins, if it needs one.
func (ch Change) IrreversibleWarning() string {
	if ch.Reversible {
		return ""
	}
	return "This cannot be undone. "
}

// KnownLosses returns Change.Losses for losses that are known already.
func KnownLosses(lines ...string) func(context.Context) ([]string, error) {
	return func(context.Context) ([]string, error) { return lines, nil }
}

// RunningUntilConfirmed is Change.Running for work that only Confirm sees the end of.
func RunningUntilConfirmed() bool { return true }

// ValidatedChange makes a change of a request that the brokers can also just validate.
func ValidatedChange(send func(ctx context.Context, dry bool) error, confirm Step) Change {
	return Change{
		DryRun:  func(ctx context.Context) error { return send(ctx, true) },
		Apply:   func(ctx context.Context) error { return send(ctx, false) },
		Confirm: confirm,
	}
}

// PartialFailure marks the error of a step that has succeeded for some of its items, so that those are
// still confirmed. The status is then theirs. It returns err itself if none has succeeded.
func PartialFailure(succeeded int, err error) error {
	if err == nil || succeeded == 0 {
		return err
	}
	return partialError{err}
}

type partialError struct{ error }

func (p partialError) Unwrap() error { return p.error }

// PrecheckResult is the result of Change.Precheck for a change of several items, of which some will be
// rejected. It only warns if the change can succeed for the others.
func (c Client) PrecheckResult(items int, rejections []error) error {
	if len(rejections) == items {
		return operr.Join(rejections...)
	}
	for _, err := range rejections {
		c.Warn("%s", operr.Text(err))
	}
	return nil
}

// ErrNotApproved is in the error of a change that the user has not agreed to.
var ErrNotApproved = errors.New("nothing was changed")

// Runner carries changes out. kctl makes one from a command's flags, and the console from a form.
type Runner struct {
	DryRun, Approved, NoWait bool
	// Timeout limits the plan, and again the rest, so that the time at a question does not count.
	// 0 is no limit.
	Timeout time.Duration
	// Prompt returns nil if the change may go on. Show gets the losses that it is not asked about.
	Prompt     func(losses []string) error
	ShowLosses func(losses []string)
}

// Run shows the plan, stops at a dry run, asks, applies and waits. It returns the status.
func (r Runner) Run(ctx context.Context, ch Change) (string, error) {
	if ch.Apply == nil {
		return Unchanged, nil
	}
	if err := r.review(ctx, ch); err != nil {
		return Failed, err
	}
	ctx, cancel := r.withTimeout(ctx, ch)
	defer cancel()
	step := ch.Apply
	if r.DryRun {
		step = ch.DryRun
	}
	err := step.run(ctx)
	some, partly := err.(partialError)
	switch {
	case err != nil && !partly:
		return Failed, err
	case r.DryRun:
		return Planned, some.error
	case r.NoWait:
		ch.Confirm = nil
	}
	status := Done
	if err = ch.Confirm.run(ctx); err != nil {
		status = Unconfirmed
	}
	if ch.Running != nil && (r.NoWait || err != nil) && ch.Running() {
		status = Started
	}
	return status, cmp.Or(some.error, err)
}

// review puts the losses of a change before the user.
func (r Runner) review(ctx context.Context, ch Change) error {
	if ch.Losses == nil || r.Approved && !r.DryRun && !ch.Explicit && !ch.AlwaysShowLosses {
		return nil
	}
	ctx, cancel := r.withTimeout(ctx, ch)
	defer cancel()
	losses, err := ch.Losses(ctx)
	switch {
	case err != nil || len(losses) == 0:
		return err
	case r.DryRun || r.Approved:
		r.ShowLosses(losses)
		return nil
	}
	if err := ch.Precheck.run(ctx); err != nil {
		return err
	}
	return r.Prompt(losses)
}

func (r Runner) withTimeout(ctx context.Context, ch Change) (context.Context, context.CancelFunc) {
	if r.Timeout == 0 || ch.NoTimeout {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, r.Timeout)
}

func (s Step) run(ctx context.Context) error {
	if s == nil {
		return nil
	}
	return s(ctx)
}
