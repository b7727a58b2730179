package broker

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// DeleteRecords, key 21, versions 0-2 (KIP-107): advances log start offsets. Offset -1 is the high watermark; an offset
// below the start changes nothing. The response waits for all live replicas and carries their lowest log start offset.
func (h *offsetsAPI) deleteRecords(c *protocol.Call, r *kmsg.DeleteRecordsRequest) {
	var pending replica.UnsyncedWrites
	for _, t := range r.Topics {
		for _, q := range t.Partitions {
			if p, err := h.set.Get(t.Topic, q.Partition); err == nil {
				pending.Add(p)
			}
		}
	}
	pending.Wait(c.Ctx())
	resp := kmsg.NewPtrDeleteRecordsResponse()
	var left atomic.Int64
	left.Store(1)
	done := func() {
		if left.Add(-1) == 0 {
			c.Reply(resp)
		}
	}
	protection := controller.TopicProtectionOf(h.admin.ControllerView().ConfigLayers())
	resp.Topics = make([]kmsg.DeleteRecordsResponseTopic, len(r.Topics))
	for i := range r.Topics {
		t, out := &r.Topics[i], &resp.Topics[i]
		out.Topic = t.Topic
		out.Partitions = make([]kmsg.DeleteRecordsResponseTopicPartition, len(t.Partitions))
		for j := range t.Partitions {
			a := &out.Partitions[j]
			a.Partition = t.Partitions[j].Partition
			detail := fmt.Sprintf("partition %d before offset %d", a.Partition, t.Partitions[j].Offset)
			h.authz.setAuditEntry(c, entryOfPartition(t.Topic, a.Partition))
			if err := h.authz.checkChange(c, acl.Delete, acl.Topic, t.Topic, detail); err != nil {
				a.LowWatermark, a.ErrorCode = -1, topicResponseCode(c, t.Topic, err)
				continue
			}
			left.Add(1)
			h.deleteRecordsBefore(c, t.Topic, &t.Partitions[j], time.Duration(r.TimeoutMillis)*time.Millisecond,
				protection, func(low int64, err error) {
					a.LowWatermark, a.ErrorCode = low, topicResponseCode(c, t.Topic, err)
					done()
				})
		}
	}
	done()
}

// deleteRecordsBefore advances the log start offset of one partition, and calls done exactly once
// with the result.
func (h *offsetsAPI) deleteRecordsBefore(c *protocol.Call, topic string, q *kmsg.DeleteRecordsRequestTopicPartition,
	timeout time.Duration, protection controller.TopicProtection, done func(lowWatermark int64, err error),
) {
	p, err := h.set.Get(topic, q.Partition)
	if err == nil {
		err = cmp.Or(protection.CheckTrim(topic), checkRecordsDeletable(p))
	}
	if err != nil {
		done(-1, err)
		return
	}
	offset := q.Offset
	trim := func() {
		if start, err := p.DeleteRecords(offset); err != nil {
			done(-1, err)
		} else {
			p.AwaitLowWatermark(start, timeout, done)
		}
	}
	if h.afterBackup == nil || offset < 0 { // if postponed, -1 would cover newer records
		trim()
	} else {
		h.afterBackup(p, func() {
			c.MayWaitUntil(time.Now()) // a backup may have postponed the deletion
			trim()
		})
	}
}

// checkRecordsDeletable rejects topics whose oldest records may be the current value of a key.
func checkRecordsDeletable(p *replica.Partition) error {
	switch policy := p.Settings().Topic.Retention; {
	case metadata.IsInternal(p.Topic()):
		return errInternalTopic
	case policy.Compact && !policy.Delete:
		return errCompacted
	}
	return nil
}
