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
	"github.com/karstlog/karst/cluster/wire"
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
	kind    string                                       // "classic", "consumer", "share" or "streams"
	state   string                                       // "" if the source did not report a state
	broker  int32                                        // the source's broker that listed the group
	listed  bool                                         // false if it was only asked for by name
	offsets map[group.TopicPartition]mirror.SourceOffset // in the topics that were asked for
	topics  map[string]bool                              // all topics in which it has offsets
	err     error                                        // why the offsets could not be read

	// These are for the local coordinator, as in wire.PbSourceGroup.
	lacking      []*wire.PbLackingOffset
	copiedTopics []string
}

// unlistedGroup returns a group that is to be asked for by name.
func unlistedGroup(id string, share bool) *sourceGroup {
	if share {
		return &sourceGroup{id: id, kind: "share"}
	}
	return &sourceGroup{id: id, kind: "classic"}
}

func (g *sourceGroup) isShare() bool { return g.kind == "share" }

func (g *sourceGroup) exists() bool { return g.listed || len(g.topics) > 0 }

func (g *sourceGroup) has(tp group.TopicPartition) bool {
	_, ok := g.offsets[tp]
	return ok
}

// reads reports whether the group has offsets in one of the topics.
func (g *sourceGroup) reads(topics map[string]bool) bool {
	for topic := range g.topics {
		if topics[topic] {
			return true
		}
	}
	return false
}

// groupQuery says which groups to read at the source, and for which topics.
type groupQuery struct {
	filter mirror.Filter
	// include and exclude are the settings behind filter, or "" where they are not set.
	include, exclude string
	topics           map[string]bool
	// known has the groups that earlier reads have found, or that have copied offsets here. They
	// are read even if no broker lists them, as happens while their coordinator moves.
	known map[string]*sourceGroup
	// stable makes the read fail for offsets that an open transaction is about to replace (KIP-447).
	stable bool
}

func newGroupQuery(values map[string]string, settings mirror.Settings, topics map[string]bool) groupQuery {
	return groupQuery{
		filter: settings.Groups,
		topics: topics, include: values[mirror.GroupsInclude], exclude: values[mirror.GroupsExclude],
	}
}

// groupsRead is the result of reading the source's groups. An error of one group is in that group,
// and does not affect the others.
type groupsRead struct {
	groups []*sourceGroup // sorted by id
	hidden bool           // the user may not describe all groups, so some may be unlisted
	offers groupFeatures
	err    error // if not nil, some groups may be missing

	skipped, missing []private.MirrorNote // further notes for the report, and those about permissions
}

// group returns the group with an id, or nil if it was not read.
func (r groupsRead) group(id string) *sourceGroup {
	i, ok := slices.BinarySearchFunc(r.groups, id, func(g *sourceGroup, id string) int { return cmp.Compare(g.id, id) })
	if !ok {
		return nil
	}
	return r.groups[i]
}

// groupFeatures says what a source has for groups.
type groupFeatures struct{ shareGroups, groupSettings, listSettings bool }

func readGroupFeatures(ctx context.Context, source *kgo.Client) (groupFeatures, error) {
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, source)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return groupFeatures{}, fmt.Errorf("ask the source which requests it offers: %w", err)
	}
	offers := func(key kmsg.Key, version int16) bool {
		return slices.ContainsFunc(resp.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
			return k.ApiKey == key.Int16() && k.MaxVersion >= version
		})
	}
	f := groupFeatures{
		shareGroups: offers(kmsg.DescribeShareGroupOffsets, 0), listSettings: offers(kmsg.ListConfigResources, 1),
	}
	// Settings of groups came with Kafka 4.0, as did this version. Earlier brokers log a request
	// for them as an error.
	f.groupSettings = f.listSettings || offers(kmsg.ConsumerGroupHeartbeat, 1)
	return f, nil
}

func readGroups(ctx context.Context, source *kgo.Client, q groupQuery) (r groupsRead) {
	if r.offers, r.err = readGroupFeatures(ctx, source); r.err != nil {
		return r
	}
	var listed map[string]*sourceGroup
	listed, r.err = listGroups(ctx, source)
	for id, old := range q.known {
		if listed[id] == nil && (!old.isShare() || r.offers.shareGroups) {
			listed[id] = &sourceGroup{id: id, kind: old.kind, broker: old.broker}
		}
	}
	for _, id := range mirror.SpelledNames(q.include) {
		listed[id] = cmp.Or(listed[id], unlistedGroup(id, false))
	}
	for _, id := range slices.Sorted(maps.Keys(listed)) {
		if q.filter.Match(id) {
			r.groups = append(r.groups, listed[id])
		}
	}
	q.fetch(ctx, source, r.groups)
	if r.err == nil {
		r.skipped = q.unmatchedPatternNotes(r.groups)
	}
	if r.err == nil && q.filter.Match(probeGroup) {
		r.hidden, r.err = hidesGroups(ctx, source)
	}
	return r
}

// unmatchedPatternNotes names each pattern of groups.include that selects none of the groups. A
// group that could not be read has a note of its own.
func (q groupQuery) unmatchedPatternNotes(groups []*sourceGroup) (notes []private.MirrorNote) {
	for _, p := range mirror.SplitPatterns(q.include) {
		f, _ := mirror.NewFilter(p) // the pattern was validated before
		if p != ".*" && !slices.ContainsFunc(groups, func(g *sourceGroup) bool {
			return f.Match(g.id) && (g.exists() || g.err != nil)
		}) {
			notes = append(notes, notef("The pattern %q selects no group: the source has none, it is excluded, or "+
				"the mirror's user lacks Describe on it.", p))
		}
	}
	return notes
}

// fetch reads the offsets of groups.
func (q groupQuery) fetch(ctx context.Context, source *kgo.Client, groups []*sourceGroup) {
	var shared, others []*sourceGroup
	for _, g := range groups {
		g.offsets, g.topics = map[group.TopicPartition]mirror.SourceOffset{}, map[string]bool{}
		if g.isShare() {
			shared = append(shared, g)
		} else {
			others = append(others, g)
		}
	}
	q.fetchOffsets(ctx, source, others)
	q.fetchShareStarts(ctx, source, shared)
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
				listed[g.Group] = &sourceGroup{
					id: g.Group, kind: kind, state: g.GroupState, broker: shard.Meta.NodeID, listed: true,
				}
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
//
// A stored start offset trails what the group has acknowledged, also after a clean stop. The lag is
// exact, so with a lag of 0 the group goes on at the end of the log. That end must be read before
// the lag, or it could include records that were written in between.
func (q groupQuery) fetchShareStarts(ctx context.Context, source *kgo.Client, groups []*sourceGroup) {
	admin := kadm.NewClient(source)
	for _, g := range groups {
		offsets, finished := g.describeShareOffsets(ctx, admin), map[string]bool{}
		for _, o := range offsets {
			if q.topics[o.Topic] && o.Lag == 0 {
				finished[o.Topic] = true
			}
		}
		var ends kadm.ListedOffsets
		if len(finished) > 0 && g.err == nil {
			var err error
			ends, err = admin.ListCommittedOffsets(ctx, slices.Collect(maps.Keys(finished))...)
			g.fail(cmp.Or(firstShardError(err), ends.Error()))
			offsets = g.describeShareOffsets(ctx, admin)
		}
		for _, o := range offsets {
			start := o.StartOffset
			if end, ok := ends.Lookup(o.Topic, o.Partition); ok && o.Lag == 0 && start >= 0 {
				start = max(start, end.Offset)
			}
			q.addOffset(g, o.Topic, o.Partition, mirror.Position{Offset: start, LeaderEpoch: -1}, o.Err)
		}
	}
}

func (g *sourceGroup) describeShareOffsets(ctx context.Context, admin *kadm.Client) (offsets []kadm.ShareOffset) {
	described, err := admin.DescribeShareGroupOffsets(ctx, g.id)
	d, answered := described[g.id]
	if err == nil && !answered {
		err = errNoAnswer
	}
	g.fail(cmp.Or(firstShardError(err), d.Err))
	for _, partitions := range d.Offsets {
		offsets = slices.AppendSeq(offsets, maps.Values(partitions))
	}
	return offsets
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
	if p.Offset >= 0 {
		g.topics[topic] = true
	}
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
	e.Skipped, e.MissingRights = r.skipped, r.missing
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
