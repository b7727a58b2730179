package archiveops

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// StartRestore begins a restore, or in a dry run returns only its plan. A request with the ID of a
// failed restore resumes that restore.
func (c *Client) StartRestore(ctx context.Context, q kctlmsg.RestoreRequest, progress func(Progress),
) (kctlmsg.RestorePlan, error) {
	q.ID = cmp.Or(q.ID, rand.Text())
	for {
		a, err := call(ctx, c, kctlmsg.StartRestore, q)
		if err != nil || !a.InProgress() {
			return a, err
		}
		progress(Progress{Step: a.Waiting, Left: -1})
	}
}

// CancelRestore ends the restore with this id, or the one under way if id is empty.
func (c *Client) CancelRestore(ctx context.Context, id string, dryRun bool) ([]string, error) {
	a, err := call(ctx, c, kctlmsg.CancelRestore, kctlmsg.CancelRestoreRequest{ID: id, DryRun: dryRun})
	return a.Topics, err
}

// WaitForRestore waits until a restore has ended, and returns its last status. The error is nil
// only if the controller has reported the restore with this id as done.
func (c *Client) WaitForRestore(ctx context.Context, id string, progress func(Progress),
) (kctlmsg.RestoreStatus, error) {
	return c.follow(ctx, id, func(ctx context.Context) (*kctlmsg.RestoreStatus, error) {
		a, err := call(ctx, c, kctlmsg.DescribeArchive, statusOnly)
		return a.Restore, err
	}, progress)
}

// follow is WaitForRestore with the function that returns the controller's last restore.
func (c *Client) follow(ctx context.Context, id string, status func(context.Context) (*kctlmsg.RestoreStatus, error),
	progress func(Progress),
) (last kctlmsg.RestoreStatus, _ error) {
	defer func() {
		for _, l := range last.Lost {
			c.Warn("%s-%d: offsets %d to %d could not be restored: %s",
				l.Topic, l.Partition, l.FirstOffset, l.LastOffset, l.Cause)
		}
	}()
	for seen := time.Now(); ; {
		r, err := status(ctx)
		switch {
		case err != nil:
			return last, operr.Wrap("the result of the restore is unknown", err)
		case r != nil && r.ID == id:
			last, seen = *r, time.Now()
			if last.State != kctlmsg.RestoreRunning {
				return last, restoreOutcome(last)
			}
			progress(RestoreProgress(last, c.Now()))
		case time.Since(seen) > c.Timeout:
			return last, &operr.Error{
				Kind: operr.KindTimeout, Text: "the result of the restore is unknown, because no controller is reporting it",
				Advice: "`kctl backup status` shows the last restore",
			}
		default:
			c.last = nil // it is not the controller any more
		}
		if !timeutil.Sleep(ctx.Done(), pollInterval) {
			return last, ctx.Err()
		}
	}
}

func restoreOutcome(r kctlmsg.RestoreStatus) error {
	switch r.State {
	case kctlmsg.RestoreDone:
		return nil
	case kctlmsg.RestoreCancelled:
		if len(r.Errors) > 0 { // an undelete cancels itself
			return &operr.Error{Text: "the restore was cancelled: " + r.Errors[0].Text, Advice: "run the command again"}
		}
		return &operr.Error{Text: "the restore was cancelled"}
	}
	lines := []string{"the restore has failed, and " + health.RestoreClientImpact}
	for _, n := range r.Errors {
		lines = append(lines, n.Text)
	}
	return &operr.Error{
		Text:   strings.Join(lines, "\n  "),
		Advice: "fix the cause and run `kctl backup restore --resume`, or run `kctl backup cancel`",
	}
}

// UnfinishedRestore returns the id of the restore that is running or has failed, or "" if there is
// none.
func (c *Client) UnfinishedRestore(ctx context.Context) (string, error) {
	a, err := call(ctx, c, kctlmsg.DescribeArchive, statusOnly)
	if !a.Restore.Unfinished() {
		return "", err
	}
	return a.Restore.ID, err
}

// RestoreDescription describes in a few words what a restore restores.
func RestoreDescription(r kctlmsg.RestoreStatus) string {
	if r.Topic == "" {
		return "the whole cluster"
	}
	return "topic " + r.Topic
}

// RestoreLimitationsNote returns a note on what the plan of a restore does not check. A restore
// starts immediately, without reading the records first. from is the URL of another object store,
// or empty.
func RestoreLimitationsNote(backup, from string) kctlmsg.Note {
	verify := "kctl backup verify " + humanize.ShellQuote(backup) + " --deep"
	if from != "" {
		verify += " --from " + humanize.ShellQuote(from)
	}
	return kctlmsg.Note{Text: "This plan does not check for missing or corrupt objects. Run `" + verify + "` to " +
		"check for them."}
}

// WaitForRestoredTopics waits until clients can use the topics of a finished restore on every
// broker.
func (c *Client) WaitForRestoredTopics(ctx context.Context, plan kctlmsg.RestorePlan) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var names []string
	for _, t := range plan.Topics {
		names = append(names, t.Name)
	}
	return c.WaitForLeaders(ctx, names)
}
