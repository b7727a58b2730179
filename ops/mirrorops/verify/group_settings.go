package verify

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/protocol/private"
)

// A group can have settings before it has ever read, and no list of groups has it then. So this
// file looks at the groups that either cluster lists, lists as configured, or that groups.include
// names. It leaves out those that read only topics which are not compared.

func (j Job) lookAtGroupSettings(ctx context.Context) (found []finding, _ error) {
	if !j.copiesGroups() {
		return nil, errNothingToCompare
	}
	if err := j.checkSourceHasGroupSettings(ctx); err != nil {
		return nil, err
	}
	source, err := j.sourceGroups(ctx, nil)
	if err != nil {
		return nil, err
	}
	names, found, err := j.groupsWithSettings(ctx, source)
	if err != nil || len(names) == 0 {
		return found, err
	}
	here, err := j.localGroups(ctx)
	if err != nil {
		return nil, err
	}
	copiedFromHere, err := j.topicsThatSourceCopies(ctx)
	if err != nil {
		return nil, err
	}
	var q private.CompareRequest
	topics := j.topicsByName()
	for i, read := range j.sourceSettings(ctx, names, kmsg.ConfigResourceTypeGroupConfig) {
		what, g := fmt.Sprintf("the settings of group %.200q", names[i]), source[names[i]]
		if fault.IsDenied(read.err) {
			found = append(found, lacksPermission(what, "DescribeConfigs on it"))
			continue
		}
		if err := errors.Join(read.err, g.err, here[names[i]].err); err != nil {
			found = append(found, failure(what, err))
			continue
		}
		s := private.SourceGroupSettings{Name: names[i], Values: ownValues(read), UsedHere: here[names[i]].isUsed(topics)}
		s.Follows = g.reads(topics) || len(s.Values) > 0
		if len(copiedFromHere) > 0 { // with two active sites, a group belongs to the one whose topics it reads
			s.Follows = g.reads(topics) && !g.reads(copiedFromHere)
		}
		q.Groups = append(q.Groups, s)
	}
	compared, err := j.compareAtBroker(ctx, q)
	return append(found, compared...), err
}

// checkSourceHasGroupSettings returns errNothingToCompare for a source whose groups have no
// settings, as before Kafka 4.0. That release also brought version 1 of ConsumerGroupHeartbeat.
func (j Job) checkSourceHasGroupSettings(ctx context.Context) error {
	return rawlog.Retry(ctx, j.Source, func(ctx context.Context) error {
		offered, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, j.Source.Kafka)
		if err == nil && !slices.ContainsFunc(offered.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
			return k.ApiKey == kmsg.ConsumerGroupHeartbeat.Int16() && k.MaxVersion >= 1
		}) {
			return errNothingToCompare
		}
		return fault.About("the source", err)
	})
}

// groupsWithSettings returns the sorted names of the groups whose settings are to be compared, and
// a finding if there may be more.
func (j Job) groupsWithSettings(ctx context.Context, source map[string]sourceGroup,
) (_ []string, found []finding, _ error) {
	named, selectsMore := j.namedGroups()
	there, err := configuredGroups(ctx, j.Source)
	switch {
	case !fault.IsDenied(err) && err != nil:
		return nil, nil, fault.About("the source", err)
	case err != nil && selectsMore:
		found = append(found, lacksPermission("the settings of groups that have not been used yet",
			"DescribeConfigs on the cluster"))
	}
	here, err := configuredGroups(ctx, j.Local)
	if err != nil && !fault.IsDenied(err) { // without this list, only a note about an unused group is lost
		return nil, nil, fault.About("the copy", err)
	}
	names, topics := slices.Concat(named, there, here, slices.Collect(maps.Keys(source))), j.topicsByName()
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		g := source[name]
		return name == "" || !j.Settings.Groups.Match(name) || len(g.offsets) > 0 && !g.reads(topics)
	}), found, nil
}

// configuredGroups returns the groups that have settings, or none if the cluster cannot list them.
func configuredGroups(ctx context.Context, c ops.Client) (names []string, err error) {
	const groups = int8(kmsg.ConfigResourceTypeGroupConfig)
	err = rawlog.Retry(ctx, c, func(ctx context.Context) error {
		resp, err := (&kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{groups}}).RequestWith(ctx, c.Kafka)
		if err != nil || resp.Version < 1 { // version 0 lists only client metrics
			return err
		}
		for _, r := range resp.ConfigResources {
			names = append(names, r.Name)
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	if fault.IsUnsupported(err) {
		return nil, nil
	}
	return names, err
}

// topicsThatSourceCopies returns the topics of this cluster that a running mirror at the source
// copies.
func (j Job) topicsThatSourceCopies(ctx context.Context) (map[string]private.MirrorTopic, error) {
	origins, err := j.sourceOrigins(ctx)
	if origins == nil || err != nil {
		return nil, err
	}
	topics := map[string]private.MirrorTopic{}
	for _, t := range origins.Topics {
		if t.Running {
			topics[t.Name] = private.MirrorTopic{Name: t.Name}
		}
	}
	return topics, nil
}

func ownValues(read settingsRead) map[string]string {
	own := map[string]string{}
	for name, s := range read.values {
		if s.Own {
			own[name] = s.Value
		}
	}
	return own
}

// isUsed reports whether the group has members here, or a client has committed an offset here.
func (g localGroup) isUsed(topics map[string]private.MirrorTopic) bool {
	for tp, lag := range g.offsets {
		if localOffset(lag, topics[tp.Topic]).Own() {
			return true
		}
	}
	return g.hasMembers
}
