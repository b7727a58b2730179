package broker

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// auditDetails lists what a request changes in a group, for the audit log. The audit log truncates
// long texts, so the list is split over several lines.
type auditDetails struct {
	full []string
	last []byte
}

func (d *auditDetails) add(format string, args ...any) {
	const lineBytes, maxLines = 700, 1000 // a line has room for one more item
	if len(d.last) > lineBytes {
		d.full, d.last = append(d.full, string(d.last)), d.last[:0]
	}
	if len(d.full) == maxLines {
		d.last = append(d.last[:0], "and more"...)
		return
	}
	if len(d.last) > 0 {
		d.last = append(d.last, ", "...)
	}
	d.last = fmt.Appendf(d.last, format, args...)
}

func (d *auditDetails) addOffset(topic string, partition int32, offset int64) {
	d.add("set %.249s-%d to %d", topic, partition, offset)
}

func (d *auditDetails) lines() []string {
	if len(d.last) == 0 {
		return nil
	}
	return append(d.full, string(d.last))
}

// checkCommit authorizes an offset commit for a group. A commit from a non-member may be an offset
// reset. The audit log gets all such commits from known admin tools, and samples of those from
// other clients.
func (g *Authorizer) checkCommit(c *protocol.Call, req *kmsg.OffsetCommitRequest, im *metadata.Image) error {
	if !g.audits() || req.Generation >= 0 {
		return g.check(c, acl.Read, acl.Group, req.Group)
	}
	if isAdminTool(c) {
		return g.checkAppChange(c, acl.Read, acl.Group, req.Group, committedOffsets(req, im)...)
	}
	q := aclRequestOf(c.Identity(), acl.Read, acl.Group, req.Group)
	d := g.Decide(q)
	if d.Allowed {
		details := func() []string { return committedOffsets(req, im) }
		g.pendingAuditOf(c).lines = []pendingLine{{Event: decisionEvent(c, q, d, ""), sampleDetails: details}}
	}
	return g.enforce(c, q, d, "")
}

func committedOffsets(req *kmsg.OffsetCommitRequest, im *metadata.Image) []string {
	var list auditDetails
	for _, t := range req.Topics {
		if known, ok := im.TopicByID(t.TopicID); ok {
			t.Topic = known.Name
		}
		for _, p := range t.Partitions {
			list.addOffset(t.Topic, p.Partition, p.Offset)
		}
	}
	return list.lines()
}

// AuthorizeOffsetReset authorizes a live reset on its group, and audits it.
func (c Caller) AuthorizeOffsetReset(q kctlmsg.ResetGroupRequest) error {
	var list auditDetails
	for _, o := range q.Offsets {
		list.addOffset(o.Topic, o.Partition, o.Offset)
	}
	if len(q.Offsets) == 0 {
		list.add("no offsets")
	}
	details := list.lines()
	for i := range details {
		details[i] = markIfDryRun(q.DryRun, "live: "+details[i])
	}
	return c.AuthorizeChange(acl.Read, acl.Group, q.Group, details...)
}
