package broker

import (
	"hash/fnv"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol"
)

// OffsetCommit, key 8, versions 0-10. The response is sent once the offset records are below the
// high watermark.
// v0 ZooKeeper offsets, which Karst stores in the group like all others
// v1 generation and member, and a timestamp that is ignored
// v2-v4 per-commit retention time
// v6 leader epoch (KIP-320)
// v7 static members (KIP-345)
// v9 GROUP_ID_NOT_FOUND
// v10 topic ids (KIP-848)
func (h *groupAPI) offsetCommit(c *protocol.Call, req *kmsg.OffsetCommitRequest) {
	if !checkNameLengths(c, req.Group, req.MemberID, orEmpty(req.InstanceID)) {
		return
	}
	o := &offsetCommit{call: c, resp: kmsg.NewPtrOffsetCommitResponse(), set: commitSet{im: h.set.Image(), byID: req.Version >= 10}}
	o.set.authz, o.set.denied = h.authz, h.authz.checkCommit(c, req, o.set.im)
	r := &group.CommitRequest{
		MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), Generation: req.Generation,
		Retention: -1, SupportsMemberEpoch: req.Version >= 9,
		Reset: req.Generation < 0 && isKctlClient(c), ClientID: c.ClientID(), Committer: principalHash(c),
	}
	if req.RetentionTimeMillis >= 0 && req.Version >= 2 && req.Version <= 4 {
		r.Retention = time.Duration(min(req.RetentionTimeMillis, maxRetentionMillis)) * time.Millisecond
	}
	for i := range req.Topics {
		o.queueTopicOffsets(&req.Topics[i])
	}
	if r.Offsets = o.set.offsets; len(r.Offsets) == 0 {
		c.Reply(o.resp)
		return
	}
	h.sendToCoordinator(req.Group, r, h.events.watchCommit(c, req.Group, r, o.sendResponse))
}

// principalHash returns the group.Offset.Committer of a commit.
func principalHash(c *protocol.Call) uint32 {
	principal := c.Identity().Principal
	if principal == protocol.AnonymousPrincipal {
		return 0
	}
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(principal)) // it never fails
	return hash.Sum32()
}

// maxRetentionMillis keeps a client's retention within what a time.Duration can hold.
const maxRetentionMillis = 1 << 40

// offsetCommit is an OffsetCommit request in flight.
type offsetCommit struct {
	call *protocol.Call
	resp *kmsg.OffsetCommitResponse
	set  commitSet
}

// queueTopicOffsets rejects unknown partitions and queues the rest for the coordinator.
func (o *offsetCommit) queueTopicOffsets(t *kmsg.OffsetCommitRequestTopic) {
	out := kmsg.NewOffsetCommitResponseTopic()
	name, missing := o.set.authorizedTopicName(o.call, t.Topic, t.TopicID)
	out.Topic, out.TopicID = name, t.TopicID
	out.Partitions = slices.Grow(out.Partitions, len(t.Partitions))
	o.set.reserve(len(t.Partitions))
	for _, p := range t.Partitions {
		a := kmsg.NewOffsetCommitResponseTopicPartition()
		a.Partition = p.Partition
		a.ErrorCode = o.set.add(o.call, missing, commitIndex{len(o.resp.Topics), len(out.Partitions)}, group.OffsetToCommit{
			Topic: name, Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: orEmpty(p.Metadata),
		})
		out.Partitions = append(out.Partitions, a)
	}
	o.resp.Topics = append(o.resp.Topics, out)
}

// sendResponse adds the coordinator's result for each offset to the response, and sends it.
func (o *offsetCommit) sendResponse(a group.Response, err error) {
	o.set.setOffsetErrors(a, err, func(at commitIndex, err error) {
		t := &o.resp.Topics[at.topic]
		t.Partitions[at.partition].ErrorCode = o.call.RecordErrorReason(t.Topic, codeForVersion(err, o.call.Version(), 9), err)
	})
	o.call.Reply(o.resp)
}
