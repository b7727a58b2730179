package kctlapi

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
)

// lastWriteBudget bounds the time that a request spends on finding last writes, so that the
// response arrives before the client times out. It matters only shortly after a restart, when each
// log must first be loaded.
const lastWriteBudget = 2 * time.Second

// topicReports holds the entries of a DescribeTopics response by topic name.
type topicReports map[string]*kctlmsg.Topic

func (h *Handlers) describeTopics(
	ctx context.Context, c *protocol.Call, q kctlmsg.DescribeTopicsRequest,
) (a kctlmsg.DescribeTopicsResponse) {
	ctx, cancel := context.WithTimeout(ctx, lastWriteBudget)
	defer cancel()
	who, im := h.o.Authorizer.Caller(c), h.o.Set.Image()
	reports, names := topicReports{}, visibleTopics(im, q.Topics, who)
	for id, name := range names {
		t, _ := im.TopicByID(id)
		reports[name] = h.describeLedLogs(ctx, t, q.Usage)
	}
	if q.Usage {
		// A log without records has no write time, but its producers may still be known.
		writers, _ := h.o.ErrorStats.Producers(func(id uuid.UUID) bool { return names[id] != "" })
		for _, w := range writers {
			r := reports[names[w.Topic]]
			r.LastWriteMs = max(r.LastWriteMs, w.LastWrite.UnixMilli())
		}
		a.SeesAllGroups = who.DecideForReader(acl.Describe, acl.Group, "").Allowed
		if offsets, ok := im.Topic(metadata.OffsetsTopic); ok {
			a.OffsetsPartitions = len(offsets.Partitions)
			a.Coordinated = h.addGroups(reports, offsets, who, q.GroupNames)
		}
	}
	for _, r := range reports {
		if len(r.Sizes) > 0 || r.LastWriteMs > 0 || r.GroupCount > 0 {
			a.Topics = append(a.Topics, *r)
		}
	}
	return a
}

// describeLedLogs describes the partitions of a topic that this broker leads. With lastWrite, it
// omits a partition whose write time it cannot read before ctx ends.
func (h *Handlers) describeLedLogs(ctx context.Context, t *metadata.Topic, lastWrite bool) *kctlmsg.Topic {
	r := &kctlmsg.Topic{Name: t.Name, Sizes: map[int32]int64{}}
	for i := range t.Partitions {
		if t.Partitions[i].Leader != h.o.ID {
			continue
		}
		l, ok := h.o.Dirs.Get(files.TopicPartition{Topic: t.Name, Partition: int32(i)})
		if !ok {
			continue
		}
		size := l.Size()
		if lastWrite && size > 0 {
			if ctx.Err() != nil {
				break
			}
			written := l.LastAppendTime()
			if written.IsZero() {
				continue
			}
			r.LastWriteMs = max(r.LastWriteMs, written.UnixMilli())
		}
		r.Sizes[int32(i)], r.Tiered = size, l.Config().Archive.Tiered
		r.HasRecords = r.HasRecords || l.Start() < l.End()
	}
	return r
}

// addGroups adds this broker's groups to the reports of their topics. It returns the partitions of
// the offsets topic whose groups it could list.
func (h *Handlers) addGroups(reports topicReports, offsets *metadata.Topic, who caller, named bool) (listed []int32) {
	for i := range offsets.Partitions {
		if offsets.Partitions[i].Leader != h.o.ID {
			continue
		}
		err := h.o.Groups.EachGroupInPartition(int32(i), func(g *group.Group) {
			if who.MayDescribe(acl.Group, g.ID()) {
				reports.addGroup(g, named)
			}
		})
		if err == nil {
			listed = append(listed, int32(i))
		}
	}
	return listed
}

func (reports topicReports) addGroup(g *group.Group, named bool) {
	for _, topic := range topicsOf(g) {
		r := reports[topic]
		if r == nil {
			continue
		}
		r.GroupCount++
		if !named {
			continue
		}
		entry := kctlmsg.TopicGroup{Group: g.ID(), Type: g.Type().String()}
		if g.Subscribed(topic) {
			entry.Members = g.MemberCount()
		}
		r.Groups = append(r.Groups, entry)
	}
}

// topicsOf returns the topics that a group of any type subscribes to or has offsets in.
func topicsOf(g *group.Group) []string {
	topics := slices.AppendSeq(g.Subscriptions(), g.CommittedTopics())
	for _, p := range coordinator.SharePartitions(g) {
		topics = append(topics, p.Name)
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}
