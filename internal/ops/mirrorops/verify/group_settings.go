package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func (j Job) checkGroupSettings(ctx context.Context) (found []finding, _ error) {
	if !j.mirrorsGroups() {
		return nil, errNothingToCompare
	}
	here, err := j.localGroups(ctx)
	if err != nil {
		return nil, err
	}
	query := j.groupQuery()
	source, err := j.sourceGroups(ctx, query)
	if err != nil {
		return nil, err
	}
	// If the local list is unavailable, the groups of both clusters are queried instead. Only a
	// note about an unused group is lost then.
	var local []string
	if err := rawlog.Retry(ctx, j.Local, func(ctx context.Context) error {
		listed := sourcecluster.ListGroupsWithSettings(ctx, j.Local.Kafka)
		local = listed.Value()
		return listed.Err()
	}); err != nil {
		local = slices.AppendSeq(source.IDsWithOffsets(), maps.Keys(here))
	}
	var read sourcecluster.GroupSettings
	err = j.askSource(ctx, func(ctx context.Context) (err error) {
		read, err = query.ReadSettings(ctx, j.Source.Kafka, source, local)
		return err
	})
	if err != nil || read.ByGroup == nil {
		return nil, cmp.Or(err, errNothingToCompare)
	}
	if read.UnusedHidden {
		found = append(found, missingPermission("the settings of groups that have not been used yet",
			"DescribeConfigs on the cluster"))
	}
	compared, err := j.compareGroupSettings(ctx, read, source, here)
	return append(found, compared...), err
}

func (j Job) compareGroupSettings(ctx context.Context, read sourcecluster.GroupSettings, source sourcecluster.GroupQueryResult,
	here map[string]localGroup,
) (found []finding, _ error) {
	origins, err := j.sourceOrigins(ctx)
	if err != nil || len(read.ByGroup) == 0 {
		return nil, err
	}
	var q kctlmsg.CompareMirrorRequest
	topics, copiedFromHere := j.topicsByName(), origins.RunningTopics()
	for _, name := range slices.Sorted(maps.Keys(read.ByGroup)) {
		what, values := fmt.Sprintf("the settings of group %.200q", name), read.ByGroup[name]
		if operr.IsDenied(values.Err()) {
			found = append(found, missingPermission(what, "DescribeConfigs on the group"))
			continue
		}
		if err := errors.Join(operr.Wrap("the source", values.Err()), here[name].err); err != nil {
			found = append(found, failureFinding(what, err))
			continue
		}
		g := source.Group(name)
		s := kctlmsg.SourceGroupSettings{Name: name, Values: values.Value(), UsedHere: here[name].isUsed(topics)}
		s.Follows = len(g.Offsets) > 0 || len(s.Values) > 0
		if len(copiedFromHere) > 0 { // with two active sites, a group belongs to the one whose topics it reads
			s.Follows = len(g.Offsets) > 0 && !g.HasOffsetsIn(copiedFromHere)
		}
		q.Groups = append(q.Groups, s)
	}
	compared, err := j.compareAtBroker(ctx, q)
	return append(found, compared...), err
}

// isUsed reports whether the group has members in the destination cluster, or a client has
// committed an offset there.
func (g localGroup) isUsed(topics map[string]kctlmsg.MirrorTopic) bool {
	for tp, lag := range g.offsets {
		if localOffset(lag, topics[tp.Topic]).CommittedLocally() {
			return true
		}
	}
	return g.hasMembers
}
