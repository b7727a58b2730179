package verify

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/groupops"
	"github.com/karstlog/karst/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/protocol/private"
)

// This file reads the groups of both clusters. A broker leaves the groups that a login may not
// describe out of its list, and does not say so. So a group that is expected but not listed at the
// source is asked for by its name, and so is one that cannot exist, to see whether any is hidden.

// probeGroup is the id of a group that does not exist.
const probeGroup = "karst-mirror-probe"

// localGroup is a group of this cluster. The zero value is a group that does not exist.
type localGroup struct {
	offsets    map[ops.TopicPartition]private.GroupLag
	hasMembers bool
	err        error // why it could not be read
}

// sourceGroup is a group of the source. The zero value is a group that does not exist.
type sourceGroup struct {
	offsets    map[ops.TopicPartition]int64
	hasMembers bool
	err        error
}

// reads reports whether the group has an offset in one of the topics.
func (g sourceGroup) reads(topics map[string]private.MirrorTopic) bool {
	for tp := range g.offsets {
		if _, has := topics[tp.Topic]; has {
			return true
		}
	}
	return false
}

// listGroups returns the groups of a cluster that the mirror's filters select.
func (j Job) listGroups(ctx context.Context, c ops.Client) (listed kadm.ListedGroups, err error) {
	err = rawlog.Retry(ctx, c, func(ctx context.Context) error {
		return rawlog.WithAllCoordinators(ctx, c, func() (err error) {
			listed, err = c.Admin.ListGroups(ctx)
			if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok {
				return shards.Errs[0].Err
			}
			if refusal, ok := errors.AsType[*kadm.AuthError](err); ok {
				return refusal.Err
			}
			return err
		})
	})
	maps.DeleteFunc(listed, func(name string, _ kadm.ListedGroup) bool { return !j.Settings.Groups.Match(name) })
	return listed, err
}

func hasMembers(state string) bool {
	return state != "" && !strings.EqualFold(state, "Empty") && !strings.EqualFold(state, "Dead")
}

// localGroups reads the selected groups of this cluster from their coordinators.
func (j Job) localGroups(ctx context.Context) (groups map[string]localGroup, err error) {
	listed, err := j.listGroups(ctx, j.Local)
	if err != nil {
		return nil, fault.About("list the groups here", err)
	}
	names := listed.Groups()
	read := make([]localGroup, len(names))
	tasks.Each(2*workers, len(names), func(i int) {
		coordinator := listed[names[i]].Coordinator
		err := rawlog.Retry(ctx, j.Local, func(ctx context.Context) (err error) {
			if coordinator < 0 {
				found := j.Local.Admin.FindGroupCoordinators(ctx, names[i])[names[i]]
				if found.Err != nil {
					return found.Err
				}
				coordinator = found.NodeID
			}
			read[i], err = j.localGroup(ctx, coordinator, names[i])
			coordinator = -1 // it may have moved, if another attempt is needed
			return err
		})
		read[i].err = fault.About("the copy", err)
	})
	groups = map[string]localGroup{}
	for i, name := range names {
		groups[name] = read[i]
	}
	return groups, nil
}

func (j Job) localGroup(ctx context.Context, coordinator int32, name string) (g localGroup, _ error) {
	q := private.GroupsRequest{Groups: []string{name}}
	answer, err := private.DescribeGroups.Call(ctx, j.Local.Kafka.Broker(int(coordinator)), q)
	if err != nil {
		return g, err
	}
	if len(answer.Groups) != 1 {
		return g, fault.ErrNoAnswer
	}
	described := answer.Groups[0]
	if described.Code != kerr.GroupIDNotFound.Code {
		err = fault.Kafka(described.Code, &described.Reason)
	}
	g = localGroup{offsets: map[ops.TopicPartition]private.GroupLag{}, hasMembers: hasMembers(described.State)}
	for _, p := range described.Partitions {
		g.offsets[ops.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = p
	}
	return g, err
}

// sourceGroups reads the selected groups of the source. Those among expected that the login may not
// describe are returned with that error.
func (j Job) sourceGroups(ctx context.Context, expected []string) (groups map[string]sourceGroup, err error) {
	listed, err := j.listGroups(ctx, j.Source)
	if err != nil {
		return nil, fault.About("list the source's groups", err)
	}
	names := listed.Groups()
	read := make([]sourceGroup, len(names))
	tasks.Each(2*workers, len(names), func(i int) {
		read[i].hasMembers = hasMembers(listed[names[i]].State)
		read[i].err = fault.About("the source", rawlog.Retry(ctx, j.Source, func(ctx context.Context) (err error) {
			read[i].offsets, err = groupops.CommittedOffsets(ctx, j.Source, names[i])
			return err
		}))
	})
	groups = map[string]sourceGroup{}
	for i, name := range names {
		groups[name] = read[i]
	}
	unlisted := slices.DeleteFunc(expected, func(name string) bool {
		_, isListed := listed[name]
		return isListed
	})
	hidden, err := j.hiddenGroups(ctx, unlisted)
	for _, name := range hidden {
		groups[name] = sourceGroup{err: kerr.GroupAuthorizationFailed}
	}
	return groups, fault.About("check the permission to describe the source's groups", err)
}

// hiddenGroups returns those of the groups that the login may not describe at the source. Any
// broker can be asked, because it checks the permission before it checks whether it is the
// coordinator.
func (j Job) hiddenGroups(ctx context.Context, names []string) (hidden []string, _ error) {
	if len(names) == 0 {
		return nil, nil
	}
	err := rawlog.Retry(ctx, j.Source, func(ctx context.Context) error {
		b, err := j.Source.BrokerWith(ctx, kmsg.DescribeGroups.Int16(), kerr.UnsupportedVersion)
		if err != nil {
			return err
		}
		resp, err := (&kmsg.DescribeGroupsRequest{Groups: names}).RequestWith(ctx, b)
		if err != nil {
			return err
		}
		for _, g := range resp.Groups {
			if g.ErrorCode == kerr.GroupAuthorizationFailed.Code {
				hidden = append(hidden, g.Group)
			}
		}
		return nil
	})
	return hidden, err
}

// namedGroups returns the selected groups that groups.include spells out. more says that it selects
// others too.
func (j Job) namedGroups() (names []string, more bool) {
	include := j.Mirror.Settings[mirror.GroupsInclude]
	patterns := mirror.SplitPatterns(include)
	isOpen := func(pattern string) bool { return len(mirror.SpelledNames(pattern)) == 0 }
	isExcluded := func(name string) bool { return !j.Settings.Groups.Match(name) }
	names = slices.DeleteFunc(mirror.SpelledNames(include), isExcluded)
	return names, len(patterns) == 0 || slices.ContainsFunc(patterns, isOpen)
}

// copiesGroups reports whether the mirror's settings let it copy any group.
func (j Job) copiesGroups() bool {
	return j.Mirror.Settings[mirror.GroupsExclude] != ".*" &&
		slices.ContainsFunc(j.Mirror.Topics, func(t private.MirrorTopic) bool { return !t.Deleted })
}
