package failback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// group is a local group with its offsets in the job's topics.
type group struct {
	name    string
	share   bool
	offsets kadm.Offsets
}

var errActive = errors.New("still has active members in this cluster")

// awaitGroups returns the groups that read the topics, once none of them has members. A member
// could process records after its offset was sent.
func (j Job) awaitGroups(ctx context.Context) (groups []group, err error) {
	isActive := func(err error) bool { return errors.Is(err, errActive) }
	err = ops.Retry{Retriable: isActive, Backoff: 200 * time.Millisecond, Timeout: j.Local.Timeout}.Do(ctx, func() error {
		var described []groupops.ConsumerGroup
		if err := rawlog.Retry(ctx, j.Local, func(ctx context.Context) error {
			return sourcecluster.WithStableCoordinators(ctx, j.Local.Kafka, func() (err error) {
				described, err = groupops.DescribeGroups(ctx, j.Local, nil)
				return err
			})
		}); err != nil {
			return err
		}
		groups, err = j.groupsReadingTopics(ctx, described)
		return err
	})
	return groups, err
}

func (j Job) groupsReadingTopics(ctx context.Context, described []groupops.ConsumerGroup) (groups []group, err error) {
	ours := map[string]bool{}
	for _, t := range j.Topics {
		ours[t.Name] = true
	}
	for _, d := range described {
		if !j.Groups(d.ID) {
			continue
		}
		g := group{name: d.ID, share: d.Kind == groupops.TypeShare}
		if g.offsets, err = offsetsOf(ctx, j.Local, d.ID); err != nil {
			return nil, err
		}
		g.offsets.KeepFunc(func(o kadm.Offset) bool { return ours[o.Topic] && o.At >= 0 })
		reads := len(g.offsets) > 0
		if reads {
			groups = append(groups, g)
		}
		for _, m := range d.Members {
			if reads || slices.ContainsFunc(m.Assigned, func(p ops.TopicPartition) bool { return ours[p.Topic] }) {
				return nil, &operr.Error{
					Kind: operr.KindPrecondition, Err: fmt.Errorf("group %s %w", d.ID, errActive),
					Advice: "stop the group's consumers; " + humanize.Command("`kctl group members %s`", d.ID) + " lists them",
				}
			}
		}
	}
	return groups, nil
}

// offsetsOf returns a group's committed offsets. It waits while some are part of an open
// transaction.
func offsetsOf(ctx context.Context, c ops.Client, name string) (offsets kadm.Offsets, err error) {
	err = rawlog.Retry(ctx, c, func(ctx context.Context) error {
		fetched, err := groupops.FetchOffsets(kadm.RequireStable(ctx), c, name)
		if errors.Is(err, kerr.GroupIDNotFound) {
			return nil
		}
		offsets = fetched.Offsets()
		return err
	})
	return offsets, operr.Wrap("group "+name, err)
}

// sendOffsets commits the local groups' positions at the source cluster, translated into the
// source's offsets.
func (j Job) sendOffsets(ctx context.Context, rows []PartitionResult) error {
	groups, err := j.awaitGroups(ctx)
	if err != nil {
		return err
	}
	translated := make([]map[int64]int64, len(rows))
	if err := forEachPartition(rows, func(i int) (err error) {
		translated[i], err = j.translateOffsets(ctx, &rows[i], groups)
		return err
	}); err != nil {
		return err
	}
	return operr.ForEachJoinErrors(groups, func(g group) error {
		var offsets kadm.Offsets
		for i, r := range rows {
			if o, ok := g.offsets.Lookup(r.Topic, r.Partition); ok {
				// The leader epoch is left out. If it were an epoch of this cluster, Java's
				// consumer would wait for the source to reach that epoch.
				o.At, o.LeaderEpoch = translated[i][o.At], -1
				offsets.Add(o)
			}
		}
		g.offsets = offsets
		return operr.Wrap("the source", j.commit(ctx, g))
	})
}

func (j Job) translateOffsets(ctx context.Context, r *PartitionResult, groups []group) (map[int64]int64, error) {
	var offsets []int64
	for _, g := range groups {
		if o, ok := g.offsets.Lookup(r.Topic, r.Partition); ok {
			offsets = append(offsets, o.At)
		}
	}
	to, exact, err := r.sender.TranslateOffsets(ctx, offsets)
	r.Groups = len(offsets)
	if err == nil && !exact {
		j.Local.Warn("%s: group offsets cannot be translated exactly into the source's offsets, because "+
			"compaction removed different records from the replicas in this cluster; groups may consume some records "+
			"again on the source", r)
	}
	return to, err
}

// commit stores a group's offsets at the source. It never rewinds the group, whose consumers may be
// running there already.
func (j Job) commit(ctx context.Context, g group) error {
	there, err := offsetsOf(ctx, j.Source, g.name)
	if err != nil {
		return err
	}
	g.offsets.KeepFunc(func(o kadm.Offset) bool {
		old, ok := there.Lookup(o.Topic, o.Partition)
		if ok && old.At > o.At {
			j.Local.Warn("group %s: committed offset %d for %s-%d on the source was left unchanged, because it is "+
				"ahead of the offset translated from this cluster (%d)",
				g.name, old.At,
				o.Topic, o.Partition, o.At)
		}
		return !ok || old.At < o.At
	})
	if len(g.offsets) == 0 {
		return nil
	}
	err = rawlog.Retry(ctx, j.Source, func(ctx context.Context) error {
		if !g.share {
			return j.Source.Admin.CommitAllOffsets(ctx, g.name, g.offsets)
		}
		altered, err := j.Source.Admin.AlterShareGroupOffsets(ctx, g.name, g.offsets)
		for _, partitions := range altered {
			for _, own := range partitions {
				err = cmp.Or(err, own)
			}
		}
		return err
	})
	if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.NonEmptyGroup) {
		return &operr.Error{
			Kind: operr.KindPrecondition, Err: err,
			Text: "cannot commit offsets for group " + g.name + ", which already has active members",
		}
	}
	return operr.Wrap("group "+g.name, err)
}
