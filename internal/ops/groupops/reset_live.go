package groupops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// LiveResetWarning describes what a live reset does to an application. Every plan shows it.
const LiveResetWarning = "The members are removed from the group, rejoin automatically, and resume at the committed " +
	"offsets. An application that does not handle commit failures will exit instead of rejoining. In-flight records " +
	"may be processed again in any of the group's partitions."

// LiveResetChange is CommitOffsetsChange for one group whose consumers are running: its coordinator
// removes the members and stores the offsets in one step. All offset changes succeed or fail
// together.
func LiveResetChange(c ops.Client, group string, changes []OffsetChange) ops.Change {
	return ops.ChangeWithDryRun(func(ctx context.Context, dry bool) error {
		q := kctlmsg.ResetGroupRequest{Group: group, DryRun: dry}
		for _, m := range changes {
			q.Offsets = append(q.Offsets,
				kctlmsg.ResetOffset{Topic: m.Topic, Partition: m.Partition, Offset: m.To, Expected: m.expected})
		}
		q.Offsets = append(q.Offsets, keepUncommitted(ctx, c, group, changes)...)
		a, err := resetLive(ctx, c, q)
		for i := range changes {
			m := &changes[i]
			switch {
			case err != nil:
				m.Status = ops.ChangeFailed
			case dry:
				m.Status = ops.ChangePlanned
			default:
				m.Status = ops.ChangeDone
				if i < len(a.Previous) && a.Previous[i] >= 0 { // the members have committed since the plan
					m.From = &a.Previous[i]
				}
			}
		}
		return err
	}, nil)
}

// rejoinTimeout covers the default heartbeat intervals of clients, and the rebalance after them.
const rejoinTimeout = 15 * time.Second

// WithRejoinWait returns the live reset ch with a confirmation that waits for the members to
// rejoin. The wait has its own timeout within ctx, because the reset may use up the timeout of the
// change.
func WithRejoinWait(ctx context.Context, c ops.Client, group string, ch ops.Change) ops.Change {
	var members int
	var unknown error
	ch.Apply = ops.ChangeStep(func(ctx context.Context) error {
		members, unknown = CountMembers(ctx, c, group)
		return nil
	}).Then(ch.Apply)
	ch.Confirm = ops.ProgressStep(func() {
		if unknown != nil {
			c.Warn("cannot determine how many members should rejoin the group after the reset; run `kctl group " +
				"describe` to check that all consumers have reconnected")
		} else if members > 0 {
			awaitRejoin(ctx, c, group, members)
		}
	})
	return ch
}

// awaitRejoin waits for the members that a live reset has removed, and warns of those that do not
// rejoin. That is not a failure: the offsets are stored, and a member may just be busy.
func awaitRejoin(ctx context.Context, c ops.Client, group string, removed int) {
	limit := min(rejoinTimeout, c.Timeout)
	asking, cancel := context.WithTimeout(ctx, limit+ops.ResponseTimeout)
	defer cancel()
	missing, errUnsettled := removed, errors.New("the group is not stable")
	retry := ops.Retry{Retriable: func(error) bool { return true }, Backoff: 200 * time.Millisecond, Timeout: limit}
	err := retry.Do(asking, func() error {
		g, err := describeAnyType(asking, c, group)
		missing = removed - len(g.Members)
		if err == nil && (missing > 0 || g.State != "Stable") { // a client may rejoin and then exit
			return errUnsettled
		}
		return err
	})
	describe := humanize.Command("`kctl group describe %s`", group)
	switch {
	case missing <= 0:
	case errors.Is(err, errUnsettled) && ctx.Err() == nil:
		c.Warn("the offsets were committed, but %d of %s did not rejoin within %s. Members that are only busy will "+
			"rejoin later, but you must restart any application that has exited; %s shows the members",
			missing, humanize.Count(removed, "member"), humanize.Duration(limit), describe)
	default:
		c.Warn("the offsets were committed, but it is unknown whether the members have rejoined; %s shows the members",
			describe)
	}
}

// keepUncommitted handles the assigned partitions that have no committed offset and are not part of
// the reset. After the reset, auto.offset.reset=latest would skip the records that are written
// while the members rejoin. In an empty partition the members' position is known, so it is returned
// to be committed. For the other partitions the function can only warn.
func keepUncommitted(ctx context.Context, c ops.Client, group string, changes []OffsetChange) (keep []kctlmsg.ResetOffset) {
	logs, err := uncommittedLogs(ctx, c, group, changes)
	if err != nil {
		c.Warn("cannot check whether all of the group's partitions have a committed offset, so its members may skip "+
			"records in any partition that has none: %s",
			operr.Text(err))
	}
	unknown := map[string][]string{}
	for _, l := range logs {
		if l.Start == l.End {
			keep = append(keep, kctlmsg.ResetOffset{Topic: l.Topic, Partition: l.Partition, Offset: l.End})
		} else {
			unknown[l.Topic] = append(unknown[l.Topic], fmt.Sprint(l.Partition))
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(unknown)) {
		c.Warn("the group has no committed offset for %s:%s, so with auto.offset.reset=latest its members will skip "+
			"records that are written to those partitions while the members rejoin. To prevent this, first run %s, "+
			"which replays those partitions from the start. If you do not need their existing records, run that "+
			"command with `--to end` instead", topic, strings.Join(unknown[topic], ","),
			humanize.Command("`kctl group reset %s --topic %s --to start --allow-new-topics --live --yes`",
				group, humanize.ShellQuote(topic+":"+strings.Join(unknown[topic], ","))))
	}
	return keep
}

func uncommittedLogs(ctx context.Context, c ops.Client, group string, changes []OffsetChange) ([]ops.LogRange, error) {
	if n, err := CountMembers(ctx, c, group); err != nil || n == 0 {
		return nil, err
	}
	groups, err := DescribeGroups(ctx, c, []string{group})
	if err != nil {
		return nil, err
	}
	committed, err := CommittedOffsets(ctx, c, group)
	if err != nil {
		return nil, err
	}
	changed, uncommitted := kadm.TopicsSet{}, kadm.TopicsSet{}
	for _, m := range changes {
		changed.Add(m.Topic, m.Partition)
	}
	for _, m := range groups[0].Members {
		for _, tp := range m.Assigned {
			if _, has := committed[tp]; !has && !changed.Lookup(tp.Topic, tp.Partition) {
				uncommitted.Add(tp.Topic, tp.Partition)
			}
		}
	}
	if len(uncommitted) == 0 {
		return nil, nil
	}
	logs, err := c.LogRanges(ctx, uncommitted.Topics(), kgo.ReadUncommitted())
	return slices.DeleteFunc(logs, func(l ops.LogRange) bool { return !uncommitted.Lookup(l.Topic, l.Partition) }), err
}

// resetLive repeats the request while the coordinator changes or waits for transactions. If the
// reset is applied twice, the group only processes more records again.
func resetLive(ctx context.Context, c ops.Client, q kctlmsg.ResetGroupRequest) (a kctlmsg.ResetGroupResponse, _ error) {
	waited, unsure := false, false
	again := func(err error) bool {
		return isCoordinatorUnavailable(err) || ops.IsBrokerUnreachable(err) || errors.Is(err, kerr.UnstableOffsetCommit)
	}
	retry := ops.Retry{Retriable: again, Backoff: 50 * time.Millisecond}
	if deadline, ok := ctx.Deadline(); ok { // so that the last attempt has time for its response
		retry.Timeout = time.Until(deadline) * 9 / 10
	}
	err := retry.Do(ctx, func() (err error) {
		found := c.Admin.FindGroupCoordinators(ctx, q.Group)[q.Group]
		if found.Err != nil {
			return found.Err
		}
		a, err = kctlmsg.ResetGroup.Call(ctx, c.Kafka.Broker(int(found.NodeID)), q)
		err = cmp.Or(err, operr.FromCode(a.Code, &a.Reason))
		waited = errors.Is(err, kerr.UnstableOffsetCommit)
		unsure = unsure || !q.DryRun && !waited && (again(err) || ctx.Err() != nil)
		return err
	})
	const stop = "stop the group's consumers, and reset the group without --live"
	about := "group " + q.Group
	switch {
	case err == nil:
		return a, nil
	case unsure:
		return a, &operr.Error{
			Text: "it is unknown whether " + about + " was reset", Err: err,
			Advice: humanize.Command("`kctl group describe %s`", q.Group) + " shows the group's offsets",
		}
	case operr.IsUnsupported(err):
		text := about + ": cannot reset a running group, because its coordinator is not a Karst broker"
		return a, &operr.Error{Kind: operr.KindPrecondition, Text: text, Advice: stop}
	case errors.Is(err, kerr.NonEmptyGroup):
		return a, &operr.Error{Kind: operr.KindPrecondition, Text: about + ": " + a.Reason, Advice: stop}
	case errors.Is(err, kerr.InvalidRequest):
		return a, &operr.Error{Kind: operr.KindConflict, Text: about + " was not reset: " + a.Reason}
	case waited:
		return a, &operr.Error{
			Kind: operr.KindTimeout, Text: about + " was not reset: " + a.Reason,
			Advice: "`kctl txn list` shows the open transactions; increase --timeout to wait for them",
		}
	}
	return a, operr.Wrap(about, err)
}
