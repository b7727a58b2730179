package ops

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/karstlog/karst/internal/ops/operr"
)

// The statuses of a change. Scripts depend on these values.
const (
	ChangePlanned     = "planned"   // a dry run
	ChangeUnchanged   = "unchanged" // there was nothing to do
	ChangeFailed      = "failed"
	ChangeStarted     = "started"     // the brokers are still working on it
	ChangeUnconfirmed = "unconfirmed" // applied, but not visible on every broker in time
	ChangeDone        = "done"
)

// ChangeStep is one phase of a Change. A nil step is skipped.
type ChangeStep func(context.Context) error

// Then returns a step that runs s and, if that succeeds, next.
func (s ChangeStep) Then(next ChangeStep) ChangeStep {
	return func(ctx context.Context) error {
		if err := s.run(ctx); err != nil {
			return err
		}
		return next.run(ctx)
	}
}

// ProgressStep returns a step that only calls report. Commands and console pages use it to show how
// far a change has progressed.
func ProgressStep(report func()) ChangeStep {
	return func(context.Context) error {
		report()
		return nil
	}
}

// Change describes a modification of the cluster: what it would destroy, how to apply it, and how
// to confirm that it has taken effect. Constructing a Change modifies nothing. A ChangeRunner
// executes it, and only the ChangeRunner knows whether this is a dry run and whether the user has
// approved.
type Change struct {
	// Losses describes what the change would destroy, with one line for each item. If there are any
	// lines, the user is prompted, and approves by typing ApprovalWord. It is a function because it
	// may be slow, and is not always needed.
	Losses       func(context.Context) ([]string, error)
	ApprovalWord string
	// Reversible means that the losses include instructions for undoing the change.
	Reversible bool
	// Explicit means that the command itself states the loss, as setting a shorter retention does.
	// A script then gets a warning, and needs no approval.
	Explicit bool
	// ImpliedLosses returns those losses of an Explicit change that the command does not state. A
	// script must approve them. It may be nil.
	ImpliedLosses func(context.Context) []string
	// AlwaysShowLosses shows the losses even if the user has approved in advance. It is set if they
	// include record counts.
	AlwaysShowLosses bool
	// Precheck fails if the change is certain to fail, so that the user is not prompted needlessly.
	// It modifies nothing, and runs only before a prompt.
	Precheck ChangeStep
	// DryRun replaces Apply in a dry run, and fails where Apply would.
	DryRun ChangeStep
	// Apply makes the change. It is nil if there is nothing to do.
	Apply ChangeStep
	// Confirm waits until a new client would see the effect. It is nil if the response to Apply
	// came from the only broker that such a client would query, such as a coordinator.
	Confirm ChangeStep
	// Running reports whether the brokers are still working on the change after Apply, as during a
	// reassignment.
	Running func() bool
	// NoTimeout exempts the steps from ChangeRunner.Timeout. They may take hours, and set the
	// timeouts of their own requests.
	NoTimeout bool
}

// IrreversibleWarning returns the sentence with which the prompt begins, or "" if the change is
// reversible.
func (ch Change) IrreversibleWarning() string {
	if ch.Reversible {
		return ""
	}
	return "This cannot be undone. "
}

// KnownLosses returns a Change.Losses function for lines that are already known.
func KnownLosses(lines ...string) func(context.Context) ([]string, error) {
	return func(context.Context) ([]string, error) { return lines, nil }
}

// RunningUntilConfirmed is a Change.Running function for work whose end only Confirm can observe.
func RunningUntilConfirmed() bool { return true }

// ChangeWithDryRun returns a Change for a request that has a validate-only mode, which the dry run
// uses.
func ChangeWithDryRun(send func(ctx context.Context, dry bool) error, confirm ChangeStep) Change {
	return Change{
		DryRun:  func(ctx context.Context) error { return send(ctx, true) },
		Apply:   func(ctx context.Context) error { return send(ctx, false) },
		Confirm: confirm,
	}
}

// PartialFailure marks the error of a step that has succeeded for some of its items, so that the
// ChangeRunner still confirms those items and returns their status. It returns err unchanged if no
// item has succeeded.
func PartialFailure(succeeded int, err error) error {
	if err == nil || succeeded == 0 {
		return err
	}
	return partialError{err}
}

type partialError struct{ error }

func (p partialError) Unwrap() error { return p.error }

// PrecheckResult returns the result of Change.Precheck for a change of several items, given the
// rejections that are expected. It fails if all items will be rejected, and otherwise only warns.
func (c Client) PrecheckResult(items int, rejections []error) error {
	if len(rejections) == items {
		return operr.Join(rejections...)
	}
	for _, err := range rejections {
		c.Warn("%s", operr.Text(err))
	}
	return nil
}

// ErrNotApproved is wrapped by the error of a change that the user has not approved.
var ErrNotApproved = errors.New("nothing was changed")

// ChangeRunner executes changes. kctl configures one from a command's flags, and the console from a
// form.
type ChangeRunner struct {
	DryRun, Approved, NoWait bool
	// Timeout applies separately to planning and to the remaining steps, so that time spent at the
	// prompt does not count. 0 means no limit.
	Timeout time.Duration
	// Prompt asks the user to approve the losses, and returns nil if the change may proceed.
	// ShowLosses displays the losses when there is no prompt.
	Prompt     func(losses []string) error
	ShowLosses func(losses []string)
}

// Run shows the losses or prompts for their approval, applies the change and waits for its
// confirmation. A dry run calls Change.DryRun instead of applying it. Run returns the status.
func (r ChangeRunner) Run(ctx context.Context, ch Change) (string, error) {
	if ch.Apply == nil {
		return ChangeUnchanged, nil
	}
	if err := r.review(ctx, ch); err != nil {
		return ChangeFailed, err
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
		return ChangeFailed, err
	case r.DryRun:
		return ChangePlanned, some.error
	case r.NoWait:
		ch.Confirm = nil
	}
	status := ChangeDone
	if err = ch.Confirm.run(ctx); err != nil {
		status = ChangeUnconfirmed
	}
	if ch.Running != nil && (r.NoWait || err != nil) && ch.Running() {
		status = ChangeStarted
	}
	return status, cmp.Or(some.error, err)
}

// review shows the losses of a change to the user, and prompts for approval if necessary.
func (r ChangeRunner) review(ctx context.Context, ch Change) error {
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

func (r ChangeRunner) withTimeout(ctx context.Context, ch Change) (context.Context, context.CancelFunc) {
	if r.Timeout == 0 || ch.NoTimeout {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, r.Timeout)
}

func (s ChangeStep) run(ctx context.Context) error {
	if s == nil {
		return nil
	}
	return s(ctx)
}
