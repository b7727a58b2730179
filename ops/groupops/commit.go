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

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
)

func MovesByGroup(moves []OffsetMove) map[string][]*OffsetMove {
	out := map[string][]*OffsetMove{}
	for i, m := range moves {
		out[m.Group] = append(out[m.Group], &moves[i])
	}
	return out
}

// RefuseMembers returns an error if any of the groups has members. Callers use it before they
// change the first group.
func RefuseMembers(ctx context.Context, c ops.Client, groups []string) error {
	return fault.Each(groups, func(group string) error {
		if n, _ := CountMembers(ctx, c, group); n > 0 { // the commit reports a group that cannot be reached
			return hasMembers(group, nil)
		}
		return nil
	})
}

func hasMembers(group string, cause error) error {
	return &fault.Error{
		Kind: fault.Precondition, Text: "group " + group + " has members, so its offsets cannot be changed",
		Err: cause,
		Advice: "stop the group's consumers first: " + humanize.Command("`kctl group members %s`", group) + " lists " +
			"them, and " + humanize.Command("`kctl group wait %s --state Empty`", group) + " waits until they have " +
			"left. To reset a running consumer group, use `kctl group reset --live`",
	}
}

func CommitMoves(ctx context.Context, c ops.Client, moves []OffsetMove) error {
	byGroup := MovesByGroup(moves)
	return fault.Each(slices.Sorted(maps.Keys(byGroup)), func(group string) error {
		var first error // every move needs its status, so a failure does not end the loop
		size := func(m *OffsetMove) int { return len(group) + len(m.Topic) + len(m.metadata) }
		for _, some := range ops.Pieces(byGroup[group], size) {
			first = cmp.Or(first, commitGroup(ctx, c, group, some))
		}
		return first
	})
}

// commitGroup commits a group's offsets without being a member, which a coordinator allows while
// the group has no members. It sets the status of each OffsetMove from the response.
func commitGroup(ctx context.Context, c ops.Client, group string, moves []*OffsetMove) error {
	offsets := kadm.Offsets{}
	for _, m := range moves {
		offsets.Add(kadm.Offset{Topic: m.Topic, Partition: m.Partition, At: m.To, LeaderEpoch: m.epoch, Metadata: m.metadata})
	}
	var resp kadm.OffsetResponses
	share := moves[0].share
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
	for _, m := range moves {
		m.restored = m.restored || share
		m.Succeed("done")
		r, ok := resp.Lookup(m.Topic, m.Partition)
		if own := fault.Item(ok, r.Err, err); own != nil {
			m.Status, m.Note, err = "failed", fault.Text(own), cmp.Or(err, own)
		}
	}
	if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.RebalanceInProgress) ||
		errors.Is(err, kerr.StaleMemberEpoch) || errors.Is(err, kerr.NonEmptyGroup) {
		return hasMembers(group, err)
	}
	return fault.About("group "+group, err)
}

// Commit gives groups new offsets, and sets the status of each move. A dry run only warns of
// members, since people plan a reset before they stop their consumers.
func Commit(c ops.Client, moves []OffsetMove) ops.Change {
	groups := slices.Sorted(maps.Keys(MovesByGroup(moves)))
	return ops.Change{
		Rehearse: func(ctx context.Context) error {
			if err := RefuseMembers(ctx, c, groups); err != nil {
				c.Warn("%s", err)
			}
			warnOfUnseenConsumers(ctx, c, groups)
			for i := range moves {
				moves[i].Succeed(ops.Planned)
			}
			return nil
		},
		Apply: func(ctx context.Context) error {
			if err := RefuseMembers(ctx, c, groups); err != nil {
				return err
			}
			warnOfUnseenConsumers(ctx, c, groups)
			return CommitMoves(ctx, c, moves)
		},
	}
}

// warnOfUnseenConsumers names a group for which a consumer that is no member has just committed. Only
// Karst reports that. A change of many groups does not ask.
func warnOfUnseenConsumers(ctx context.Context, c ops.Client, groups []string) {
	if len(groups) != 1 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(ops.ResponseTimeout, c.Timeout/4))
	defer cancel()
	p, err := storedProgress(ctx, c.Optionally(), groups[0])
	if a := p.Activity; err == nil && !a.Joined && a.RanMs > 0 && p.AtMs-a.LastMs < time.Minute.Milliseconds() {
		c.Warn("a consumer with manual partition assignment committed offsets for group %s in the last minute; if it "+
			"is still running, it will ignore and overwrite the new offsets", groups[0])
	}
}
