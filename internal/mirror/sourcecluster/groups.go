package sourcecluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/acl"
)

// probeGroup is the id of a group that does not exist. A user who may describe it is taken to have
// that permission for all groups.
const probeGroup = "karst-mirror-probe"

// Group is one group at the source.
type Group struct {
	ID       string
	Broker   int32                                             // the broker that listed the group
	Offsets  map[group.TopicPartition]mirror.SourceGroupOffset // in the topics that were asked for
	Topics   map[string]bool                                   // all topics in which the group has offsets
	Err      error                                             // why the offsets could not be read
	Finished map[string]int64                                  // see mirror.ObservedGroup

	kind   string // "classic", "consumer", "share" or "streams"
	state  string // "" if the source did not report a state
	listed bool   // false if the group was only requested by name
	// absence records, by topic, whether an offset that is not in Offsets is confirmed absent or
	// unknown. ConfirmAbsentOffsets fills it.
	absence map[string]mirror.Fact[group.Position]
}

// NewGroup returns a group that is to be asked for by name.
func NewGroup(id string, share bool) *Group {
	g := &Group{ID: id, kind: "classic", Offsets: map[group.TopicPartition]mirror.SourceGroupOffset{}}
	if share {
		g.kind = "share"
	}
	return g
}

// IsShare reports whether it is a share group.
func (g *Group) IsShare() bool { return g.kind == "share" }

// Exists reports whether the source has shown the group.
func (g *Group) Exists() bool { return g.listed || len(g.Topics) > 0 }

// Denied reports whether the user may not describe the group.
func (g *Group) Denied() bool { return errors.Is(g.Err, kerr.GroupAuthorizationFailed) }

// IsEmpty reports whether the group was listed as having no members.
func (g *Group) IsEmpty() bool {
	return strings.EqualFold(g.state, "Empty") || strings.EqualFold(g.state, "Dead")
}

// HasMembers reports whether the group was listed as having members. Kafka before 2.6 lists no
// state, so both HasMembers and IsEmpty are false.
func (g *Group) HasMembers() bool { return g.state != "" && !g.IsEmpty() }

// HasOffsetsIn reports whether the group has offsets in one of the topics.
func (g *Group) HasOffsetsIn(topics map[string]bool) bool {
	for topic := range g.Topics {
		if topics[topic] {
			return true
		}
	}
	return false
}

// GroupQuery specifies which groups to read at the source, and for which topics.
type GroupQuery struct {
	Topics map[string]bool
	// Known has the groups that earlier reads have found, or that have copied offsets here. They
	// are read even if no broker lists them, as happens while their coordinator moves.
	Known map[string]*Group
	// Stable makes the read fail for offsets that an open transaction will replace (KIP-447).
	Stable bool

	filter           mirror.Filter
	include, exclude string // the settings behind filter, or "" where they are not set
}

// NewGroupQuery returns the query for a mirror. values are the mirror's settings, and settings is
// their parsed form.
func NewGroupQuery(values map[string]string, settings mirror.Settings, topics map[string]bool) GroupQuery {
	return GroupQuery{
		Topics: topics, Known: map[string]*Group{},
		filter: settings.Groups, include: values[mirror.GroupsInclude], exclude: values[mirror.GroupsExclude],
	}
}

// ListsAllByName reports whether groups.include lists all the groups that it selects by their
// literal names.
func (q GroupQuery) ListsAllByName() bool {
	return q.include != "" && !strings.ContainsAny(q.include, "*+{")
}

// GroupQueryResult is the result of a GroupQuery. An error of one group is in that group, and does
// not affect the others.
type GroupQueryResult struct {
	All       []*Group // sorted by id
	Hidden    bool     // the user may not describe all groups, so some may be unlisted
	Unmatched []string // the patterns of groups.include that select no group
	Err       error    // if not nil, some groups may be missing

	versions   APIVersions
	listsEmpty bool // the source has listed a group without members, selected or not
}

// Group returns the group with an id. If it was not read, its offsets are unknown.
func (r GroupQueryResult) Group(id string) *Group {
	i, ok := slices.BinarySearchFunc(r.All, id, func(g *Group, id string) int { return cmp.Compare(g.ID, id) })
	if !ok {
		return &Group{ID: id}
	}
	return r.All[i]
}

// ToObservedGroups converts the result of a query to the form that mirror.FindMissingResources
// needs.
//
// Some services list only the groups that have members. A listed group without members rules that
// out, and an unlisted group with offsets confirms it. Without either kind of evidence, a source is
// trusted if it supports DescribeAcls, as every Apache Kafka does.
func (q GroupQuery) ToObservedGroups(r GroupQueryResult) mirror.ObservedGroups {
	o, suspected := mirror.ObservedGroups{Err: r.Err, Hidden: r.Hidden}, !r.versions.Supports(kmsg.DescribeACLs)
	for _, g := range r.All {
		if !g.Denied() {
			o.Err = cmp.Or(o.Err, g.Err)
		}
		if g.Exists() || g.Denied() {
			topics := slices.DeleteFunc(slices.Sorted(maps.Keys(g.Topics)), func(t string) bool { return !q.Topics[t] })
			o.All = append(o.All, mirror.ObservedGroup{ID: g.ID, Denied: g.Denied(), Topics: topics, Finished: g.Finished})
		}
		suspected = suspected || g.Exists() && !g.listed
	}
	o.OnlyActive = suspected && !r.listsEmpty && !q.ListsAllByName() && q.exclude != ".*"
	return o
}

// IDsWithOffsets returns the ids of the groups that have offsets in the query's topics.
func (r GroupQueryResult) IDsWithOffsets() []string {
	return idsOf(slices.DeleteFunc(slices.Clone(r.All), func(g *Group) bool { return len(g.Offsets) == 0 }))
}

// supportsTypeOf reports whether the source supports groups of the type of g.
func (r GroupQueryResult) supportsTypeOf(g *Group) bool {
	return !g.IsShare() || r.versions.Supports(kmsg.DescribeShareGroupOffsets)
}

// Read reads the selected groups with their offsets.
func (q GroupQuery) Read(ctx context.Context, source *kgo.Client) (r GroupQueryResult) {
	if r.versions, r.Err = ReadAPIVersions(ctx, source); r.Err != nil {
		return r
	}
	listed, err := ListGroups(ctx, source)
	for id, old := range q.Known {
		if listed[id] == nil && r.supportsTypeOf(old) {
			listed[id] = &Group{ID: id, kind: old.kind, Broker: old.Broker}
		}
	}
	for _, id := range mirror.LiteralNames(q.include) {
		listed[id] = cmp.Or(listed[id], NewGroup(id, false))
	}
	for _, id := range slices.Sorted(maps.Keys(listed)) {
		r.listsEmpty = r.listsEmpty || listed[id].IsEmpty()
		if q.filter.Match(id) {
			r.All = append(r.All, listed[id])
		}
	}
	q.fetch(ctx, source, r.All)
	if err != nil {
		r.Err = fmt.Errorf("failed to list groups on the source: %w", err)
		return r
	}
	found := slices.DeleteFunc(slices.Clone(r.All), func(g *Group) bool { return !g.Exists() && g.Err == nil })
	patterns := slices.DeleteFunc(mirror.SplitPatterns(q.include), func(p string) bool { return p == ".*" })
	r.Unmatched = mirror.UnmatchedPatterns(patterns, idsOf(found))
	if probes := q.probes(); len(probes) > 0 {
		r.Hidden, r.Err = deniesAny(ctx, source, probes)
	}
	if r.Hidden && slices.ContainsFunc(r.All, func(g *Group) bool { return g.listed }) {
		// Describe on the cluster, which a list of ACLs needs, makes Kafka list all groups.
		r.Hidden = !aclsNamed(ctx, source, new(acl.ClusterResourceName)).IsPresent()
	}
	return r
}

// probes returns ids of groups that do not exist, and that the query would select: probeGroup after
// the fixed beginning of each pattern.
func (q GroupQuery) probes() (ids []string) {
	for _, p := range mirror.SplitPatterns(cmp.Or(q.include, ".*")) {
		if re, err := regexp.Compile(p); err == nil {
			prefix, _ := re.LiteralPrefix()
			ids = append(ids, prefix+probeGroup)
		}
	}
	return slices.DeleteFunc(ids, func(id string) bool { return !q.filter.Match(id) })
}

// ListGroups lists a cluster's groups by id, without their offsets. If there is an error, it still
// returns the groups of the brokers that have responded.
func ListGroups(ctx context.Context, source *kgo.Client) (listed map[string]*Group, failure error) {
	listed = map[string]*Group{}
	for _, shard := range source.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest()) {
		resp, ok := shard.Resp.(*kmsg.ListGroupsResponse)
		err := shard.Err
		if ok {
			err = cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
			for _, g := range resp.Groups {
				kind := strings.ToLower(cmp.Or(g.GroupType, "classic"))
				listed[g.Group] = &Group{
					ID: g.Group, kind: kind, state: g.GroupState, Broker: shard.Meta.NodeID, listed: true,
				}
			}
		}
		// Early Kafka releases deny ListGroups to a user who may not describe the cluster. That is
		// not an error here, because HidesGroups reports the missing permission.
		if err != nil && failure == nil && !errors.Is(err, kerr.ClusterAuthorizationFailed) {
			failure = err
		}
	}
	return listed, failure
}

// HidesGroups reports whether the source may hide groups from the mirror's user. A broker silently
// omits from its list the groups that the user may not describe, so HidesGroups describes
// probeGroup to see whether that is denied.
func HidesGroups(ctx context.Context, source *kgo.Client) (bool, error) {
	return deniesAny(ctx, source, []string{probeGroup})
}

// deniesAny reports whether the user may not describe one of the groups. Any broker can be asked,
// because it checks the permission before it checks whether it is the coordinator.
func deniesAny(ctx context.Context, source *kgo.Client, ids []string) (bool, error) {
	err := errors.New("no source broker is known")
	for _, b := range source.DiscoveredBrokers() {
		var resp *kmsg.DescribeGroupsResponse
		if resp, err = (&kmsg.DescribeGroupsRequest{Groups: ids}).RequestWith(ctx, b); err == nil {
			return slices.ContainsFunc(resp.Groups, func(g kmsg.DescribeGroupsResponseGroup) bool {
				return g.ErrorCode == kerr.GroupAuthorizationFailed.Code
			}), nil
		}
	}
	return false, fmt.Errorf("failed to check the permission to describe groups on the source: %w", err)
}

func idsOf(groups []*Group) (ids []string) {
	for _, g := range groups {
		ids = append(ids, g.ID)
	}
	return ids
}

// WithStableCoordinators runs list, and returns a retriable error unless every group coordinator
// was available and unchanged while it ran. A group list silently omits the groups of a
// __consumer_offsets partition that has no leader.
func WithStableCoordinators(ctx context.Context, c *kgo.Client, list func() error) error {
	before, err := coordinatorEpochs(ctx, c)
	if err != nil {
		return err
	}
	err = list()
	after, afterErr := coordinatorEpochs(ctx, c)
	if err = cmp.Or(err, afterErr); err == nil && !slices.Equal(before, after) {
		err = kerr.NotCoordinator
	}
	return err
}

// coordinatorEpochs returns the leader epochs of __consumer_offsets by partition, or none if the
// user may not describe that topic.
func coordinatorEpochs(ctx context.Context, c *kgo.Client) (epochs []int32, err error) {
	m, err := metadataOf(metadata.OffsetsTopic).RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, t := range m.Topics {
		epochs = make([]int32, len(t.Partitions))
		for _, p := range t.Partitions {
			if p.Leader < 0 || p.Partition < 0 || int(p.Partition) >= len(epochs) {
				return nil, fmt.Errorf("%s-%d has no leader, so the groups stored in it cannot be listed: %w",
					metadata.OffsetsTopic, p.Partition, kerr.CoordinatorNotAvailable)
			}
			epochs[p.Partition] = p.LeaderEpoch
		}
	}
	return epochs, nil
}
