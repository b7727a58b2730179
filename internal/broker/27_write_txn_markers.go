package broker

import (
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

// WriteTxnMarkers, key 27, versions 0-2: lets an administrator end a hanging transaction (KIP-664). Karst's coordinator does
// not use it: it has an internal request with topic ids.
// v1 flexible
// v2 transaction version (KIP-1228)
func (h *txnAPI) writeTxnMarkers(c *protocol.Call, req *kmsg.WriteTxnMarkersRequest) {
	w := &txnMarkers{call: c, resp: kmsg.NewPtrWriteTxnMarkersResponse()}
	n := int32(1)
	for i := range req.Markers {
		w.resp.Markers = append(w.resp.Markers, markerResponse(&req.Markers[i]))
		for _, t := range req.Markers[i].Topics {
			n += int32(len(t.Partitions))
		}
	}
	w.open.Store(n)
	op := acl.Alter
	if h.authz.allows(c, acl.ClusterAction, acl.Cluster, acl.ClusterResourceName) {
		op = acl.ClusterAction
	}
	for i := range req.Markers {
		m := &req.Markers[i]
		for j, t := range m.Topics {
			for k, p := range t.Partitions {
				at := &w.resp.Markers[i].Topics[j].Partitions[k]
				detail := fmt.Sprintf("%.249s-%d: producer %d, commit %t", t.Topic, p, m.ProducerID, m.Committed)
				h.authz.setAuditEntry(c, entryOfPartition(t.Topic, p))
				if err := h.authz.checkChange(c, op, acl.Cluster, acl.ClusterResourceName, detail); err != nil {
					at.ErrorCode = topicResponseCode(c, t.Topic, err)
					w.countMarkerDone()
					continue
				}
				h.txns.WriteAdminMarker(t.Topic, p, batch.TxnMarker{
					ProducerID: m.ProducerID, ProducerEpoch: m.ProducerEpoch, Commit: m.Committed, CoordinatorEpoch: m.CoordinatorEpoch,
				}, func(err error) {
					at.ErrorCode = topicResponseCode(c, t.Topic, err)
					w.countMarkerDone()
				})
			}
		}
	}
	w.countMarkerDone()
}

// txnMarkers is a WriteTxnMarkers request in flight.
type txnMarkers struct {
	call *protocol.Call
	resp *kmsg.WriteTxnMarkersResponse
	open atomic.Int32
}

func (w *txnMarkers) countMarkerDone() {
	if w.open.Add(-1) == 0 {
		w.call.Reply(w.resp)
	}
}

// markerResponse prepares the response for one marker.
func markerResponse(m *kmsg.WriteTxnMarkersRequestMarker) kmsg.WriteTxnMarkersResponseMarker {
	out := kmsg.NewWriteTxnMarkersResponseMarker()
	out.ProducerID = m.ProducerID
	for _, t := range m.Topics {
		to := kmsg.NewWriteTxnMarkersResponseMarkerTopic()
		to.Topic = t.Topic
		for _, p := range t.Partitions {
			each := kmsg.NewWriteTxnMarkersResponseMarkerTopicPartition()
			each.Partition = p
			to.Partitions = append(to.Partitions, each)
		}
		out.Topics = append(out.Topics, to)
	}
	return out
}
