package broker

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// OffsetFetch, key 9, versions 0-10. A partition without a committed offset gets offset -1 and no
// error, even if the group does not exist. An offset with a pending transactional commit is
// unstable: a client that requires stable offsets must retry.
// v0 ZooKeeper offsets, which Karst reads from the group like all others
// v2 all topics, group-level error
// v5 leader epoch (KIP-320)
// v7 require stable (KIP-447)
// v8 several groups (KIP-709)
// v9 member (KIP-848)
// v10 topic ids
func (h *groupAPI) offsetFetch(c *protocol.Call, req *kmsg.OffsetFetchRequest) {
	if !checkNameLengths(c, req.Group) {
		return
	}
	im := h.set.Image()
	resp := kmsg.NewPtrOffsetFetchResponse()
	if req.Version < 8 {
		h.fetchSingleGroupOffsets(c, im, req, resp)
		c.Reply(resp)
		return
	}
	resp.Groups = make([]kmsg.OffsetFetchResponseGroup, 0, len(req.Groups))
	var whole duplicateLimiter[string]
	f := h.newOffsetFetch(c, im)
	for i := range req.Groups {
		q := &req.Groups[i]
		if !checkNameLengths(c, q.Group) {
			return
		}
		if q.Topics == nil && whole.omit(q.Group) {
			continue
		}
		g := h.fetchGroupOffsets(f, req, q)
		resp.Groups = append(resp.Groups, g)
		if q.Topics == nil {
			whole.countResultSize(offsetResponseSize(&g))
		}
	}
	c.Reply(resp)
}

// groupOffset identifies one partition's committed offset in one group.
type groupOffset struct {
	id string
	group.TopicPartition
}

func offsetResponseSize(g *kmsg.OffsetFetchResponseGroup) (rows, bytes int) {
	for _, t := range g.Topics {
		rows, bytes = rows+len(t.Partitions), bytes+len(t.Topic)
		for _, p := range t.Partitions {
			bytes += len(orEmpty(p.Metadata))
		}
	}
	return rows, bytes
}

// fetchSingleGroupOffsets serves the single-group versions by converting from the multi-group form.
func (h *groupAPI) fetchSingleGroupOffsets(c *protocol.Call, im *metadata.Image, req *kmsg.OffsetFetchRequest, resp *kmsg.OffsetFetchResponse) {
	q := kmsg.OffsetFetchRequestGroup{Group: req.Group}
	if req.Topics != nil {
		q.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(req.Topics))
	}
	for i, t := range req.Topics {
		q.Topics[i] = kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions}
	}
	g := h.fetchGroupOffsets(h.newOffsetFetch(c, im), req, &q)
	resp.ErrorCode = g.ErrorCode
	for _, t := range g.Topics {
		out := kmsg.OffsetFetchResponseTopic{Topic: t.Topic, Partitions: make([]kmsg.OffsetFetchResponseTopicPartition, len(t.Partitions))}
		for i, p := range t.Partitions {
			out.Partitions[i] = kmsg.OffsetFetchResponseTopicPartition{
				Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: p.Metadata, ErrorCode: p.ErrorCode,
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
}

// fetchGroupOffsets builds the result for one group. Versions 0 and 1 have no group-level error, so
// each partition carries it.
func (h *groupAPI) fetchGroupOffsets(f offsetFetch, req *kmsg.OffsetFetchRequest, q *kmsg.OffsetFetchRequestGroup,
) kmsg.OffsetFetchResponseGroup {
	c, version := f.call, req.Version
	out := kmsg.NewOffsetFetchResponseGroup()
	out.Group = q.Group
	f.authz, f.version, f.out = h.authz, version, &out
	var fenced error
	err := h.visitGroupIfAuthorized(c, q.Group, func(g *group.Group) {
		if version >= 9 {
			if fenced = g.CheckOffsetFetch(orEmpty(q.MemberID), q.MemberEpoch); fenced != nil {
				return
			}
		}
		if version >= 7 && req.RequireStable {
			f.unstable = g.HasPendingTxnOffset
		}
		if q.Topics == nil {
			f.listAllOffsets(g)
			return
		}
		for i := range q.Topics {
			f.addTopicResults(&q.Topics[i], func(t *metadata.Topic, name string, p int32) (group.Offset, bool) {
				return f.offsetOf(g, t, name, p)
			})
		}
	})
	err = cmp.Or(err, fenced)
	if err == nil && f.missingPartitions != nil {
		err = h.checkPartitionCounts(f.sync, f.missingPartitions)
	}
	if err == nil && f.reset != nil {
		read := slices.Collect(maps.Keys(f.reset))
		_, err = h.groups.CallAndWait(q.Group, &group.MarkResetFetchedRequest{ClientID: c.ClientID(), Partitions: read})
	}
	if err == nil {
		f.adjustForLostRecords(h.groups)
		return out
	}
	out.Topics = nil
	out.ErrorCode = c.RecordErrorReason("", offsetFetchCode(err), err)
	if !errors.Is(err, errGroupDenied) {
		h.ensureOffsetsTopic()
	}
	if version < 2 {
		f.failed = out.ErrorCode
		for i := range q.Topics {
			f.addTopicResults(&q.Topics[i], nil)
		}
	}
	return out
}

// offsetFetch builds the OffsetFetch response for one group.
type offsetFetch struct {
	call       *protocol.Call
	authz      *Authorizer
	image      *metadata.Image
	version    int16
	out        *kmsg.OffsetFetchResponseGroup
	duplicates *duplicateLimiter[groupOffset] // tracks repeated partitions across the whole request
	sync       func() error                   // refreshes the metadata, at most once per request
	failed     int16                          // if not 0, the error code for every partition
	// unstable reports whether a partition has a pending transactional commit. It is nil if the client does not require
	// stable offsets.
	unstable func(topic string, partition int32) bool
	// afterLoss holds the offsets in the response that may point past records which the partition
	// has lost.
	afterLoss map[group.TopicPartition]group.Offset

	// The remaining fields apply only to partitions that the request lists explicitly, as a
	// consumer's request does.

	newPartitionOffsets map[*metadata.Topic][]group.CommittedOffset
	missingPartitions   map[*metadata.Topic]bool              // followed topics for which an unknown partition was requested
	starts              map[group.TopicPartition]group.Offset // offsets that stand for the log start offset
	reset               map[group.TopicPartition]bool         // see group.Offset.IsUnfetchedReset
}

func (h *groupAPI) newOffsetFetch(c *protocol.Call, im *metadata.Image) offsetFetch {
	once := sync.OnceValue(func() error { return h.groups.AwaitCurrentMetadata(c.Ctx()) })
	return offsetFetch{call: c, image: im, duplicates: new(duplicateLimiter[groupOffset]), sync: once}
}

// offsetOf finds the offset of a partition that the request names. t is nil for an unknown topic.
func (f *offsetFetch) offsetOf(g *group.Group, t *metadata.Topic, name string, p int32) (group.Offset, bool) {
	o, ok := g.Offset(name, p)
	ok = ok && coordinator.OffsetBelongsToTopic(t, &o)
	if !ok && t != nil && g.TracksNewPartitionsOf(t) {
		if int(p) >= len(t.Partitions) {
			putLazy(&f.missingPartitions, t, true)
		}
		if _, known := f.newPartitionOffsets[t]; !known {
			putLazy(&f.newPartitionOffsets, t, g.NewPartitionOffsets(t, 0))
		}
		byIndex := func(o group.CommittedOffset, p int32) int { return cmp.Compare(o.Partition, p) }
		if i, found := slices.BinarySearchFunc(f.newPartitionOffsets[t], p, byIndex); found {
			o, ok = f.newPartitionOffsets[t][i].Offset, true
		}
	}
	tp := group.TopicPartition{Topic: name, Partition: p}
	switch {
	case ok && o.Origin == group.OriginNewPartition:
		putLazy(&f.starts, tp, o)
	case ok && o.IsUnfetchedReset():
		putLazy(&f.reset, tp, true)
	}
	return o, ok
}

// putLazy sets an entry of a map that is allocated on first use.
func putLazy[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// checkPartitionCounts refreshes the metadata, and returns a retriable error if one of the topics
// has gained partitions. The client may have learned of a new partition before this broker did. If
// it got "no offset" for that partition, it could start at the log end and skip records.
func (h *groupAPI) checkPartitionCounts(syncImage func() error, topics map[*metadata.Topic]bool) error {
	err := syncImage()
	for t := range topics {
		if now, ok := h.set.Image().TopicByID(t.ID); ok && len(now.Partitions) > len(t.Partitions) {
			return coordinator.ErrLoading
		}
	}
	return err
}

// adjustForLostRecords handles partitions that have lost records. It replaces each committed offset
// in f.afterLoss with the offset at which the group should resume after the loss, and each one in
// f.starts with the log start offset.
func (f *offsetFetch) adjustForLostRecords(groups *coordinator.Coordinator) {
	var starts map[group.TopicPartition]int64
	if f.starts != nil {
		starts = groups.NewPartitionStartOffsets(f.call.Ctx(), f.starts)
	}
	for _, t := range f.out.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			tp := group.TopicPartition{Topic: t.Topic, Partition: p.Partition}
			if start, ok := starts[tp]; ok && p.ErrorCode == codeNone {
				p.Offset = start
			}
			if o, ok := f.afterLoss[tp]; ok {
				p.Offset = groups.ResumeOffset(p.Partition, &o)
			}
		}
	}
}

// listAllOffsets lists every offset of the group.
func (f *offsetFetch) listAllOffsets(g *group.Group) {
	offsets := g.Offsets()
	for len(offsets) > 0 {
		name := offsets[0].Topic
		t := kmsg.NewOffsetFetchResponseGroupTopic()
		t.Topic = name
		now, exists := f.image.Topic(name)
		if exists {
			t.TopicID = now.ID
		}
		for len(offsets) > 0 && offsets[0].Topic == name {
			o := &offsets[0]
			if coordinator.OffsetBelongsToTopic(now, &o.Offset) {
				t.Partitions = append(t.Partitions, f.resultIfStable(name, o.Partition, &o.Offset))
			}
			offsets = offsets[1:]
		}
		if exists {
			for _, o := range g.NewPartitionOffsets(now, 0) {
				t.Partitions = append(t.Partitions, f.resultIfStable(name, o.Partition, &o.Offset))
			}
		}
		if len(t.Partitions) > 0 && (exists || f.version < 10) && f.authz.allows(f.call, acl.Describe, acl.Topic, name) {
			f.out.Topics = append(f.out.Topics, t)
		}
	}
}

// addTopicResults builds the results for the requested partitions of one topic.
func (f *offsetFetch) addTopicResults(
	q *kmsg.OffsetFetchRequestGroupTopic, offset func(*metadata.Topic, string, int32) (group.Offset, bool),
) {
	t := kmsg.NewOffsetFetchResponseGroupTopic()
	t.Topic, t.TopicID = q.Topic, q.TopicID
	failed := f.failed
	now, _ := f.image.Topic(q.Topic)
	if f.version >= 10 {
		var exists bool
		if now, exists = f.image.TopicByID(q.TopicID); exists {
			t.Topic = now.Name
		} else {
			failed = codeUnknownTopicID
		}
	}
	if failed == codeNone {
		failed = topicResponseCode(f.call, t.Topic, f.authz.check(f.call, acl.Describe, acl.Topic, t.Topic))
	}
	t.Partitions = make([]kmsg.OffsetFetchResponseGroupTopicPartition, 0, len(q.Partitions))
	for _, p := range q.Partitions {
		a := f.partitionResult(p, nil)
		a.ErrorCode = failed
		if failed == codeNone {
			a = f.resultIfStable(t.Topic, p, nil)
			if o, ok := offset(now, t.Topic, p); ok {
				if o.Metadata != "" && f.omitsRepeatedOffset(t.Topic, p, o.Metadata) {
					continue
				}
				a = f.resultIfStable(t.Topic, p, &o)
			}
		}
		t.Partitions = append(t.Partitions, a)
	}
	f.out.Topics = append(f.out.Topics, t)
}

// omitsRepeatedOffset reports whether to omit an offset because the request has listed it too
// often; see duplicateLimiter.
func (f *offsetFetch) omitsRepeatedOffset(topic string, partition int32, metadata string) bool {
	omit := f.duplicates.omit(groupOffset{f.out.Group, group.TopicPartition{Topic: topic, Partition: partition}})
	f.duplicates.countResultSize(0, len(metadata))
	return omit
}

// resultIfStable returns the result for a partition, which is an error while its offset is
// unstable.
func (f *offsetFetch) resultIfStable(
	topic string, index int32, o *group.Offset,
) kmsg.OffsetFetchResponseGroupTopicPartition {
	if f.unstable != nil && f.unstable(topic, index) {
		a := f.partitionResult(index, nil)
		a.ErrorCode = codeUnstableOffset
		return a
	}
	if o != nil && o.UnseenEpoch != 0 {
		putLazy(&f.afterLoss, group.TopicPartition{Topic: topic, Partition: index}, *o)
	}
	return f.partitionResult(index, o)
}

// noMetadata is shared by all responses, which only read it.
var noMetadata string

func (f *offsetFetch) partitionResult(index int32, o *group.Offset) kmsg.OffsetFetchResponseGroupTopicPartition {
	a := kmsg.NewOffsetFetchResponseGroupTopicPartition()
	a.Partition, a.Offset, a.LeaderEpoch, a.Metadata = index, -1, -1, &noMetadata
	if o != nil {
		a.Offset, a.LeaderEpoch, a.Metadata = o.Offset, o.LeaderEpoch, &o.Metadata
	}
	return a
}
