package extras

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/private"
)

// probeGroup is the id of a group that does not exist. A user who may describe it is taken to have
// that permission for all groups.
const probeGroup = "karst-mirror-probe"

// sourceGroup is one group at the source.
type sourceGroup struct {
	id      string
	kind    string // "classic", "consumer", "share" or "streams"
	state   string // "" if the source did not report a state
	broker  int32  // the source's broker that listed the group
	offsets map[group.TopicPartition]mirror.SourceOffset
	err     error // why the offsets could not be read
}

// groupQuery says which groups to read at the source, and for which topics.
type groupQuery struct {
	filter mirror.Filter
	topics map[string]bool
	// known has the groups that earlier reads have found. They are read even if no broker lists
	// them, as happens while their coordinator moves.
	known map[string]*sourceGroup
	// stable makes the read fail for offsets that an open transaction is about to replace (KIP-447).
	stable bool
}

// groupsRead is the result of reading the source's groups. An error of one group is in that group,
// and does not affect the others.
type groupsRead struct {
	groups []*sourceGroup // sorted by id
	hidden bool           // the user may not describe all groups, so some may be unlisted
	err    error          // if not nil, some groups may be missing
}

func readGroups(ctx context.Context, source *kgo.Client, q groupQuery) (r groupsRead) {
	var listed map[string]*sourceGroup
	listed, r.err = listGroups(ctx, source)
	for id, old := range q.known {
		if listed[id] == nil {
			listed[id] = &sourceGroup{id: id, kind: old.kind, broker: old.broker}
		}
	}
	var shared, others []*sourceGroup
	for _, id := range slices.Sorted(maps.Keys(listed)) {
		g := listed[id]
		if !q.filter.Match(id) {
			continue
		}
		r.groups, g.offsets = append(r.groups, g), map[group.TopicPartition]mirror.SourceOffset{}
		if g.kind == "share" {
			shared = append(shared, g)
		} else {
			others = append(others, g)
		}
	}
	q.fetchOffsets(ctx, source, others)
	q.fetchShareStarts(ctx, source, shared)
	if r.err == nil && q.filter.Match(probeGroup) {
		r.hidden, r.err = hidesGroups(ctx, source)
	}
	return r
}

func listGroups(ctx context.Context, source *kgo.Client) (listed map[string]*sourceGroup, failure error) {
	listed = map[string]*sourceGroup{}
	for _, shard := range source.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest()) {
		resp, ok := shard.Resp.(*kmsg.ListGroupsResponse)
		err := shard.Err
		if ok {
			err = cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
			for _, g := range resp.Groups {
				kind := strings.ToLower(cmp.Or(g.GroupType, "classic"))
				listed[g.Group] = &sourceGroup{id: g.Group, kind: kind, state: g.GroupState, broker: shard.Meta.NodeID}
			}
		}
		// Early Kafka releases refuse the list to a user who may not describe the cluster. That is no
		// error here, because hidesGroups reports the missing permission.
		if err != nil && failure == nil && !errors.Is(err, kerr.ClusterAuthorizationFailed) {
			failure = fmt.Errorf("list the groups at the source: %w", err)
		}
	}
	return listed, failure
}

// hidesGroups reports whether the source may hide groups from the mirror's user. A broker silently
// leaves out of its list the groups that the user may not describe, so this describes probeGroup to
// see whether that is refused. Any broker can be asked, because it checks the permission before it
// checks whether it is the coordinator.
func hidesGroups(ctx context.Context, source *kgo.Client) (bool, error) {
	err := errors.New("no broker is known in the source cluster")
	for _, b := range source.DiscoveredBrokers() {
		var resp *kmsg.DescribeGroupsResponse
		if resp, err = (&kmsg.DescribeGroupsRequest{Groups: []string{probeGroup}}).RequestWith(ctx, b); err == nil {
			return len(resp.Groups) > 0 && resp.Groups[0].ErrorCode == kerr.GroupAuthorizationFailed.Code, nil
		}
	}
	return false, fmt.Errorf("check the permission to describe groups at the source: %w", err)
}

// checkCoordinators returns an error while a partition of the source's __consumer_offsets has no
// leader, because no broker lists that partition's groups then. It finds nothing if the mirror's
// user may not describe that topic.
func checkCoordinators(ctx context.Context, source *kgo.Client) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new(metadata.OffsetsTopic)}}
	resp, err := req.RequestWith(ctx, source)
	if err != nil {
		return fmt.Errorf("find the group coordinators at the source: %w", err)
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.Leader < 0 {
				return fmt.Errorf("%s-%d has no leader at the source, so its groups are unknown",
					metadata.OffsetsTopic, p.Partition)
			}
		}
	}
	return nil
}

var errNoAnswer = errors.New("the source's response leaves the group out")

func (q groupQuery) fetchOffsets(ctx context.Context, source *kgo.Client, groups []*sourceGroup) {
	if q.stable {
		ctx = kadm.RequireStable(ctx)
	}
	fetched := kadm.NewClient(source).FetchManyOffsets(ctx, idsOf(groups)...)
	for _, g := range groups {
		f, ok := fetched[g.id]
		if !ok {
			f.Err = errNoAnswer
		}
		g.fail(f.Err)
		f.Fetched.Each(func(o kadm.OffsetResponse) {
			q.addOffset(g, o.Topic, o.Partition, mirror.Position{Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata},
				o.Err)
		})
	}
}

// fetchShareStarts reads the start offsets of share groups. It asks for one group at a time,
// because kadm discards a whole response if one group in it is refused.
func (q groupQuery) fetchShareStarts(ctx context.Context, source *kgo.Client, groups []*sourceGroup) {
	for _, g := range groups {
		described, err := kadm.NewClient(source).DescribeShareGroupOffsets(ctx, g.id)
		g.fail(cmp.Or(firstShardError(err), described[g.id].Err))
		for _, partitions := range described[g.id].Offsets {
			for _, o := range partitions {
				q.addOffset(g, o.Topic, o.Partition, mirror.Position{Offset: o.StartOffset, LeaderEpoch: -1}, o.Err)
			}
		}
	}
}

// firstShardError returns the first broker's error if err comes from a request that went to several
// brokers, and else err.
func firstShardError(err error) error {
	if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shards.Errs) > 0 {
		return shards.Errs[0].Err
	}
	return err
}

func (q groupQuery) addOffset(g *sourceGroup, topic string, partition int32, p mirror.Position, err error) {
	switch {
	case !q.topics[topic]:
	case err != nil:
		g.fail(err)
	case p.Offset >= 0:
		g.offsets[group.TopicPartition{Topic: topic, Partition: partition}] = mirror.SourceOffset{Position: p}
	}
}

// fail keeps the first error in reading the group. It is no error if the group was deleted since it
// was listed: the group then has no offsets.
func (g *sourceGroup) fail(err error) {
	if g.err == nil && !errors.Is(err, kerr.GroupIDNotFound) {
		g.err = err
	}
}

func (g *sourceGroup) denied() bool { return errors.Is(g.err, kerr.GroupAuthorizationFailed) }

func (g *sourceGroup) failure() private.MirrorNote {
	if g.denied() {
		return groupNotef(g.id, "is not copied: grant Describe on it at the source, or add it to groups.exclude")
	}
	return groupNotef(g.id, "could not be read at the source: %s", g.err)
}

func idsOf(groups []*sourceGroup) (ids []string) {
	for _, g := range groups {
		ids = append(ids, g.id)
	}
	return ids
}

func (r groupsRead) report() (e private.MirrorExtras) {
	if r.hidden {
		e.MissingRights = append(e.MissingRights, hiddenGroupsNote())
	}
	if r.err != nil {
		e.Skipped = append(e.Skipped, notef("Some groups may be missing: %s.", r.err))
	}
	for _, g := range r.groups {
		switch {
		case g.denied():
			e.MissingRights = append(e.MissingRights, g.failure())
		case g.err != nil:
			e.Skipped = append(e.Skipped, g.failure())
		case len(g.offsets) > 0:
			e.Groups++
		}
	}
	return e
}

func hiddenGroupsNote() private.MirrorNote {
	return notef("Groups that the mirror's user may not describe are not copied: grant Describe on the group * " +
		"at the source, name the groups in groups.include, or set groups.exclude=.* to copy none.")
}
