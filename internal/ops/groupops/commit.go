package groupops

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

func ChangesByGroup(changes []OffsetChange) map[string][]*OffsetChange {
	out := map[string][]*OffsetChange{}
	for i, m := range changes {
		out[m.Group] = append(out[m.Group], &changes[i])
	}
	return out
}

// RequireNoMembers returns an error if any of the groups has members. Callers use it before they
// change the first group.
func RequireNoMembers(ctx context.Context, c ops.Client, groups []string) error {
	return operr.ForEachJoinErrors(groups, func(group string) error {
		if n, _ := CountMembers(ctx, c, group); n > 0 { // the commit reports an unreachable group
			return hasMembersError(group, nil)
		}
		return nil
	})
}

func hasMembersError(group string, cause error) error {
	return &operr.Error{
		Kind: operr.KindPrecondition, Text: "group " + group + " has members, so its offsets cannot be changed",
		Err: cause,
		Advice: "stop the group's consumers first: " + humanize.Command("`kctl group members %s`", group) + " lists " +
			"them, and " + humanize.Command("`kctl group wait %s --state Empty`", group) + " waits until they have " +
			"left. To reset a running consumer group, use `kctl group reset --live`",
	}
}

func CommitOffsets(ctx context.Context, c ops.Client, changes []OffsetChange) error {
	byGroup := ChangesByGroup(changes)
	return operr.ForEachJoinErrors(slices.Sorted(maps.Keys(byGroup)), func(group string) error {
		var first error // every change needs a status, so a failure does not end the loop
		size := func(m *OffsetChange) int { return len(group) + len(m.Topic) + len(m.metadata) }
		for _, some := range ops.SplitIntoChunks(byGroup[group], size) {
			first = cmp.Or(first, commitGroup(ctx, c, group, some))
		}
		return first
	})
}

// commitGroup commits a group's offsets without being a member, which a coordinator allows while
// the group has no members. It sets the status of each OffsetChange from the response.
func commitGroup(ctx context.Context, c ops.Client, group string, changes []*OffsetChange) error {
	offsets := kadm.Offsets{}
	for _, m := range changes {
		offsets.Add(kadm.Offset{Topic: m.Topic, Partition: m.Partition, At: m.To, LeaderEpoch: m.epoch, Metadata: m.metadata})
	}
	var resp kadm.OffsetResponses
	share := changes[0].share
	if !share {
		share, _ = isShare(ctx, c, group) // the coordinator rejects a commit for the wrong type
	}
	err := retryCoordinator(ctx, func() (err error) {
		if share {
			resp, err = alterShareOffsets(ctx, c, group, offsets)
		} else {
			resp, err = c.Admin.CommitOffsets(ctx, group, offsets)
		}
		return cmp.Or(err, resp.Error())
	})
	for _, m := range changes {
		m.restored = m.restored || share
		m.MarkSucceeded("done")
		r, ok := resp.Lookup(m.Topic, m.Partition)
		if own := operr.ItemError(ok, r.Err, err); own != nil {
			m.Status, m.Note, err = "failed", operr.Text(own), cmp.Or(err, own)
		}
	}
	if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.RebalanceInProgress) ||
		errors.Is(err, kerr.StaleMemberEpoch) || errors.Is(err, kerr.NonEmptyGroup) {
		return hasMembersError(group, err)
	}
	return operr.Wrap("group "+group, err)
}

// CommitOffsetsChange returns the change that commits new offsets for groups, and sets the status
// of each OffsetChange. A dry run only warns of active members, since users plan a reset before
// they stop their consumers.
func CommitOffsetsChange(c ops.Client, changes []OffsetChange) ops.Change {
	groups := slices.Sorted(maps.Keys(ChangesByGroup(changes)))
	return ops.Change{
		DryRun: func(ctx context.Context) error {
			if err := RequireNoMembers(ctx, c, groups); err != nil {
				c.Warn("%s", err)
			}
			warnOfUnseenConsumers(ctx, c, groups)
			for i := range changes {
				changes[i].MarkSucceeded(ops.ChangePlanned)
			}
			return nil
		},
		Apply: func(ctx context.Context) error {
			if err := RequireNoMembers(ctx, c, groups); err != nil {
				return err
			}
			warnOfUnseenConsumers(ctx, c, groups)
			return CommitOffsets(ctx, c, changes)
		},
	}
}

// warnOfUnseenConsumers warns if a consumer that is not a member has just committed offsets for the
// group. Only Karst reports that. The check is skipped if several groups change.
func warnOfUnseenConsumers(ctx context.Context, c ops.Client, groups []string) {
	if len(groups) != 1 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(ops.ResponseTimeout, c.Timeout/4))
	defer cancel()
	p, err := storedProgress(ctx, c.BestEffort(), groups[0])
	if a := p.Activity; err == nil && !a.Joined && a.RanMs > 0 && p.AtMs-a.LastMs < time.Minute.Milliseconds() {
		c.Warn("a consumer with manual partition assignment committed offsets for group %s in the last minute; if it "+
			"is still running, it will ignore and overwrite the new offsets", groups[0])
	}
}
