package groupops

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// The types of groups.
const (
	TypeClassic  = "classic"
	TypeConsumer = "consumer"
	TypeShare    = "share"
	TypeStreams  = "streams"
)

// Types lists the types of groups.
var Types = []string{TypeClassic, TypeConsumer, TypeShare, TypeStreams}

// TypeOf returns the type of a listed group. Brokers that do not report one have only classic groups.
func TypeOf(g kadm.ListedGroup) string { return strings.ToLower(cmp.Or(g.GroupType, TypeClassic)) }

// describers fill in the state and the members of groups of one type.
var describers = map[string]func(context.Context, ops.Client, []*ConsumerGroup) error{
	TypeClassic: describeClassic, TypeConsumer: describeConsumer, TypeShare: describeShare, TypeStreams: describeStreams,
}

// DescribeGroups finds the named groups, or all, with their members, sorted. A name that no broker knows is an error.
func DescribeGroups(ctx context.Context, c ops.Client, names []string) ([]ConsumerGroup, error) {
	return describeChosen(ctx, c, func(listed kadm.ListedGroups) (err error) {
		named := map[string]bool{}
		for _, name := range names {
			named[name] = true
			if _, ok := listed[name]; ok {
				continue
			}
			if listed[name], err = findUnlistedGroup(ctx, c, name, len(listed) > 0); err != nil {
				return err
			}
		}
		maps.DeleteFunc(listed, func(name string, _ kadm.ListedGroup) bool { return len(names) > 0 && !named[name] })
		return nil
	})
}

// describeChosen lists the groups, lets choose change that list, and describes the result.
func describeChosen(ctx context.Context, c ops.Client, choose func(kadm.ListedGroups) error) ([]ConsumerGroup, error) {
	for attempt := 1; ; attempt++ {
		listed, err := ListGroups(ctx, c)
		if err == nil {
			err = choose(listed)
		}
		if err != nil {
			return nil, err
		}
		wanted := listed.Sorted()
		// A group may change its type or expire between the two requests.
		if groups, err := describeListed(ctx, c, wanted); !errors.Is(err, kerr.GroupIDNotFound) || attempt == 3 {
			return groups, err
		}
	}
}

// findUnlistedGroup looks again for a group that no broker has listed, as happens during a change
// of its coordinator.
func findUnlistedGroup(ctx context.Context, c ops.Client, name string, othersExist bool) (kadm.ListedGroup, error) {
	missing := unlistedGroupError(ctx, c, name)
	if !errors.Is(missing, kerr.GroupIDNotFound) {
		return kadm.ListedGroup{}, missing
	}
	if othersExist || seesOffsetsTopic(ctx, c) { // else no group exists, or the user may not see any
		_ = retryCoordinator(ctx, func() error {
			return describeClassic(ctx, c, []*ConsumerGroup{{ID: name}})
		}) // waits for the new coordinator
	}
	listed, err := ListGroups(ctx, c)
	if g, ok := listed[name]; ok || err != nil {
		return g, err
	}
	return kadm.ListedGroup{}, missing
}

// seesOffsetsTopic requests the metadata of all topics, because most users would be denied a
// request that names the offsets topic.
func seesOffsetsTopic(ctx context.Context, c ops.Client) bool {
	m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, c.Kafka)
	return err == nil && slices.ContainsFunc(m.Topics, func(t kmsg.MetadataResponseTopic) bool {
		return t.Topic != nil && *t.Topic == metadata.OffsetsTopic
	})
}

// unlistedGroupError returns the reason why no broker lists a group: it does not exist, or the user
// may not describe it.
func unlistedGroupError(ctx context.Context, c ops.Client, name string) error {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{name}
	// Any broker will do, because each checks the permission first. Looking for the coordinator
	// would create the offsets topic.
	resp, err := req.RequestWith(ctx, c.Kafka.SeedBrokers()[0])
	if err == nil && len(resp.Groups) == 1 && resp.Groups[0].ErrorCode == kerr.GroupAuthorizationFailed.Code {
		return operr.Wrap("group "+name, kerr.GroupAuthorizationFailed)
	}
	return GroupNotFoundError(name)
}

func describeListed(ctx context.Context, c ops.Client, listed []kadm.ListedGroup) ([]ConsumerGroup, error) {
	groups, byType := make([]ConsumerGroup, len(listed)), map[string][]*ConsumerGroup{}
	for i, g := range listed {
		groups[i] = ConsumerGroup{
			ID: g.Group, Kind: strings.ToLower(g.GroupType), State: g.State,
			ProtocolType: g.ProtocolType, Coordinator: g.Coordinator,
		}
		byType[TypeOf(g)] = append(byType[TypeOf(g)], &groups[i])
	}
	for _, kind := range Types {
		if len(byType[kind]) == 0 {
			continue
		}
		if err := describers[kind](ctx, c, byType[kind]); err != nil {
			return nil, err
		}
	}
	return groups, nil
}

// RequireType returns an error if one of the named groups has another type. It accepts names of
// groups that do not exist.
func RequireType(ctx context.Context, c ops.Client, kind string, names []string) error {
	listed, err := ListGroups(ctx, c)
	if err != nil {
		return err
	}
	return operr.ForEachJoinErrors(names, func(name string) error {
		if g, ok := listed[name]; ok && TypeOf(g) != kind {
			return &operr.Error{
				Kind: operr.KindPrecondition, Text: "group " + name + " is a " + TypeOf(g) + " group, not a " + kind + " group",
				Advice: "`kctl group` supports all group types",
			}
		}
		return nil
	})
}

// CountMembers returns the number of members of a group of any type, or 0 if there is no such group.
func CountMembers(ctx context.Context, c ops.Client, name string) (int, error) {
	g, err := describeAnyType(ctx, c, name)
	return len(g.Members), err
}

func describeAnyType(ctx context.Context, c ops.Client, name string) (*ConsumerGroup, error) {
	for _, kind := range Types {
		g := &ConsumerGroup{ID: name}
		if err := describers[kind](ctx, c, []*ConsumerGroup{g}); !errors.Is(err, kerr.GroupIDNotFound) {
			return g, err
		}
	}
	return &ConsumerGroup{ID: name}, nil
}

func idsOf(groups []*ConsumerGroup) (ids []string) {
	for _, g := range groups {
		ids = append(ids, g.ID)
	}
	return ids
}

func describeClassic(ctx context.Context, c ops.Client, groups []*ConsumerGroup) error {
	described, err := ops.RequestInChunks(ctx, c.Admin.DescribeGroups, idsOf(groups))
	for _, g := range groups {
		d, ok := described[g.ID]
		if err := operr.ItemError(ok, d.Err, err); err != nil {
			return operr.Wrap("group "+g.ID, err)
		}
		g.State, g.ProtocolType, g.Assignor = d.State, cmp.Or(d.ProtocolType, g.ProtocolType), d.Protocol
		for _, m := range d.Members {
			if joined, ok := m.Join.AsConsumer(); ok {
				g.subscriptions = append(g.subscriptions, joined.Topics...)
			}
			assigned := kadm.TopicsSet{}
			if a, ok := m.Assigned.AsConsumer(); ok {
				for _, t := range a.Topics {
					assigned.Add(t.Topic, t.Partitions...)
				}
			}
			g.addMember(GroupMember{ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost, Protocol: TypeClassic}, assigned)
		}
	}
	return nil
}

func describeConsumer(ctx context.Context, c ops.Client, groups []*ConsumerGroup) error {
	described, err := ops.RequestInChunks(ctx, c.Admin.DescribeConsumerGroups, idsOf(groups))
	for _, g := range groups {
		d, ok := described[g.ID]
		if err := operr.ItemError(ok, d.Err, err); err != nil {
			return operr.Wrap("group "+g.ID, err)
		}
		g.State, g.Assignor, g.Epoch, g.TargetEpoch = d.State, d.AssignorName, &d.Epoch, &d.AssignmentEpoch
		g.subscriptions = d.SubscribedTopics()
		for _, m := range d.Members {
			member := GroupMember{
				ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost,
				Protocol: TypeConsumer, Epoch: &m.MemberEpoch, Target: partitionsByName(m.TargetAssignment),
			}
			if m.MemberType == 0 { // KIP-1099
				member.Protocol = TypeClassic
			}
			g.addMember(member, m.Assignment)
		}
	}
	return nil
}

// PartitionsByTopic holds sorted partition numbers by topic, or tasks by subtopology.
type PartitionsByTopic = map[string][]int

func partitionsByName(set kadm.TopicsSet) PartitionsByTopic {
	out := PartitionsByTopic{}
	for _, t := range set.Sorted() {
		for _, p := range t.Partitions {
			out[t.Topic] = append(out[t.Topic], int(p))
		}
	}
	return out
}

// DescribeAuthorizedGroups is DescribeGroups for all groups that the user may describe. It also
// returns the names of the other listed groups, since Describe on the cluster lists all groups. It
// is meant for display; a check of all groups must fail if it cannot see one.
func DescribeAuthorizedGroups(ctx context.Context, c ops.Client) (groups []ConsumerGroup, denied []string, err error) {
	groups, err = describeChosen(ctx, c, func(listed kadm.ListedGroups) error {
		denied = c.DropHiddenGroups(ctx, listed)
		return nil
	})
	if !errors.Is(err, kerr.GroupAuthorizationFailed) {
		return groups, denied, err
	}
	denied = nil // these brokers reveal hidden groups only by denying the request
	listed, err := ListGroups(ctx, c)
	if err != nil || len(listed) == 0 {
		return nil, nil, err
	}
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = listed.Groups()
	resp, err := req.RequestWith(ctx, ops.ChunkingRequestor(c.Kafka.Broker(int(listed[req.Groups[0]].Coordinator))))
	if err != nil {
		return nil, nil, err
	}
	for _, g := range resp.Groups { // any broker checks the permission first, for groups of every type
		if g.ErrorCode == kerr.GroupAuthorizationFailed.Code {
			denied = append(denied, g.Group)
			delete(listed, g.Group)
		}
	}
	slices.Sort(denied)
	groups, err = describeListed(ctx, c, listed.Sorted())
	return groups, denied, err
}
