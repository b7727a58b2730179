package verify

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// localGroup is a group in the destination cluster. The zero value is a group that does not exist.
type localGroup struct {
	offsets           map[ops.TopicPartition]kctlmsg.GroupLag
	hasMembers, share bool
	err               error // why the group could not be read
}

// localGroups reads the selected groups of the destination cluster from their coordinators.
func (j Job) localGroups(ctx context.Context) (groups map[string]localGroup, err error) {
	err = rawlog.Retry(ctx, j.Local, func(ctx context.Context) error {
		return sourcecluster.WithStableCoordinators(ctx, j.Local.Kafka, func() error {
			listed, err := sourcecluster.ListGroups(ctx, j.Local.Kafka)
			maps.DeleteFunc(listed, func(id string, _ *sourcecluster.Group) bool { return !j.Settings.Groups.Match(id) })
			all, read := slices.Collect(maps.Values(listed)), make([]localGroup, len(listed))
			tasks.RunParallel(2*workers, len(all), func(i int) { read[i] = j.localGroup(ctx, all[i]) })
			groups = map[string]localGroup{}
			for i, g := range all {
				groups[g.ID] = read[i]
			}
			return err
		})
	})
	return groups, operr.Wrap("failed to list the groups in this cluster", err)
}

func (j Job) localGroup(ctx context.Context, listed *sourcecluster.Group) localGroup {
	q := kctlmsg.DescribeGroupsRequest{Groups: []string{listed.ID}}
	resp, err := kctlmsg.DescribeGroups.Call(ctx, j.Local.Kafka.Broker(int(listed.Broker)), q)
	if err != nil || len(resp.Groups) != 1 {
		return localGroup{err: operr.Wrap("the destination", cmp.Or(err, operr.ErrMissingFromResponse))}
	}
	described, g := resp.Groups[0], localGroup{hasMembers: listed.HasMembers(), share: listed.IsShare()}
	if described.Code != kerr.GroupIDNotFound.Code {
		g.err = operr.Wrap("the destination", operr.FromCode(described.Code, &described.Reason))
	}
	g.offsets = map[ops.TopicPartition]kctlmsg.GroupLag{}
	for _, p := range described.Partitions {
		g.offsets[ops.TopicPartition{Topic: p.Topic, Partition: p.Partition}] = p
	}
	return g
}

// groupQuery selects the mirror's groups, and their offsets in the topics that are compared.
func (j Job) groupQuery() sourcecluster.GroupQuery {
	topics := map[string]bool{}
	for _, t := range j.Mirror.Topics {
		topics[t.Name] = true
	}
	return sourcecluster.NewGroupQuery(j.Mirror.Settings, j.Settings, topics)
}

func (j Job) sourceGroups(ctx context.Context, q sourcecluster.GroupQuery) (groups sourcecluster.GroupQueryResult, err error) {
	err = j.askSource(ctx, func(ctx context.Context) error {
		return sourcecluster.WithStableCoordinators(ctx, j.Source.Kafka, func() error {
			groups = q.Read(ctx, j.Source.Kafka)
			return groups.Err
		})
	})
	return groups, err
}

// mirrorsGroups reports whether the mirror's settings let it copy any group.
func (j Job) mirrorsGroups() bool {
	return j.Mirror.Settings[mirror.GroupsExclude] != ".*" &&
		slices.ContainsFunc(j.Mirror.Topics, func(t kctlmsg.MirrorTopic) bool { return !t.Deleted })
}
