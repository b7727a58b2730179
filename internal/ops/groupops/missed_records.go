package groupops

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// MissedRecords describes the records of one topic that were deleted before a group consumed them,
// and that the group has since passed.
type MissedRecords struct {
	Group, Topic string
	kctlmsg.MissedRecords
}

// storedProgress fetches the progress history that a group's coordinator has recorded.
func storedProgress(ctx context.Context, c ops.Client, group string) (none kctlmsg.GroupProgress, _ error) {
	groups, err := DescribeGroups(ctx, c, []string{group})
	if err != nil {
		return none, err
	}
	q := kctlmsg.GroupLagsRequest{Progress: true, Groups: []string{group}}
	lags, err := kctlmsg.GroupLags.Call(ctx, c.RequestorFor(c.Broker(groups[0].Coordinator)), q)
	if err != nil || len(lags.Progress) == 0 {
		return none, operr.Wrap("group "+group, cmp.Or[error](err, kerr.CoordinatorNotAvailable))
	}
	return lags.Progress[0], nil
}

// ListMissedRecords lists a group's losses that nobody has dismissed.
func ListMissedRecords(ctx context.Context, c ops.Client, group string) (losses []MissedRecords, _ error) {
	progress, err := storedProgress(ctx, c, group)
	// A share group's loss can be dismissed only once its partition leader has given it a
	// timestamp.
	uncounted := func(t kctlmsg.TopicProgress) bool { return t.Queue.Uncounted > 0 }
	for err == nil && slices.ContainsFunc(progress.Topics, uncounted) {
		timeutil.Sleep(ctx.Done(), 100*time.Millisecond)
		progress, err = storedProgress(ctx, c, group)
	}
	if err != nil {
		return nil, err
	}
	if progress.Hidden { // a dismissal covers all topics
		return nil, operr.Wrap("a topic of group "+group, kerr.TopicAuthorizationFailed)
	}
	for _, t := range progress.Topics {
		if t.Missed.Records > 0 {
			losses = append(losses, MissedRecords{group, t.Topic, t.Missed})
		}
		if t.Lost > 0 {
			c.Warn("the lag of group %s still includes %s of topic %s; this loss cannot be dismissed until the group "+
				"resumes consuming or its offsets are reset",
				group, humanize.Count(t.Lost, "deleted record"), t.Topic)
		}
	}
	return losses, nil
}

// DismissMissedRecordsChange returns the change that stops the reporting of a group's losses. A
// loss that was detected after the given ones is still reported.
func DismissMissedRecordsChange(c ops.Client, group string, losses []MissedRecords) ops.Change {
	var all kctlmsg.MissedRecords
	for _, l := range losses {
		all.Add(l.MissedRecords, 0)
	}
	dismiss := func(ctx context.Context) error {
		groups, err := DescribeGroups(ctx, c, []string{group})
		if err != nil {
			return err
		}
		q := kctlmsg.DismissGroupLossesRequest{Group: group, ThroughMs: all.LastMs}
		done, err := kctlmsg.DismissGroupLosses.Call(ctx, c.Kafka.Broker(int(groups[0].Coordinator)), q)
		return operr.Wrap("group "+group, cmp.Or(err, operr.FromCode(done.Code, &done.Reason)))
	}
	return ops.Change{
		ApprovalWord: group, Losses: ops.KnownLosses(humanize.Count(all.Records, "lost record") + " will no longer be reported"),
		DryRun: func(ctx context.Context) error {
			if ops.ForbiddenResources(ctx, c.Kafka, acl.Describe, acl.Cluster, acl.ClusterResourceName)[acl.ClusterResourceName] {
				return ops.MissingPermissionError(acl.Describe, acl.Cluster)
			}
			return nil
		},
		Apply: func(ctx context.Context) error {
			err := retryCoordinator(ctx, func() error { return dismiss(ctx) })
			if err == nil { // a measurement notifies a share group's leaders; if this one fails, the next does
				_, _ = storedProgress(ctx, c, group)
			}
			return err
		},
	}
}
