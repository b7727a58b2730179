package broker

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/delivery"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ShareFetch, key 78, versions 1-2 (KIP-932): acknowledges records and acquires new ones, in a share session.
// v2 a hard limit of records (KIP-1206), renewal of locks (KIP-1222)
func (h *shareAPI) shareFetch(c *protocol.Call, req *kmsg.ShareFetchRequest) {
	maxBytes, throttled := h.quotas.fetchAllowance(c, min(int(req.MaxBytes), h.maxBytes))
	r := delivery.Request{
		Group: orEmpty(req.GroupID), Member: orEmpty(req.MemberID), Epoch: req.ShareSessionEpoch, Renewing: req.IsRenewAck,
		Fetch: &delivery.FetchParams{
			Deadline: c.ReceivedAt().Add(time.Duration(req.MaxWaitMillis) * time.Millisecond),
			MinBytes: min(int(req.MinBytes), maxBytes), MaxBytes: maxBytes,
			MaxRecords: int64(req.MaxRecords), BatchSize: int64(req.BatchSize), HardLimit: req.ShareAcquireMode == 1,
			Memory: c.MemoryBudget().Reading,
		},
	}
	c.MayWaitUntil(r.Fetch.Deadline)
	if throttled { // the acknowledgements still count
		r.Fetch.MaxRecords = 0
	}
	var fault string
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			named := delivery.PartitionAcks{Topic: t.TopicID, Partition: p.Partition}
			for _, b := range p.AcknowledgementBatches {
				named.Acks = append(named.Acks, share.Ack{First: b.FirstOffset, Last: b.LastOffset, Types: b.AcknowledgeTypes})
			}
			r.Partitions = append(r.Partitions, named)
			if len(named.Acks) > 0 && r.Epoch == delivery.OpenSessionEpoch {
				fault = "the request that opens a share session cannot acknowledge records"
			}
		}
	}
	for _, t := range req.ForgottenTopicsData {
		for _, p := range t.Partitions {
			r.Fetch.Forget = append(r.Fetch.Forget, share.TopicPartition{Topic: t.TopicID, Partition: p})
		}
	}
	switch {
	case req.IsRenewAck && req.MaxBytes|req.MinBytes|req.MaxRecords|req.MaxWaitMillis != 0:
		fault = "a fetch that renews locks must set max_bytes, min_bytes, max_records and max_wait_ms to 0"
	case req.ShareAcquireMode != 0 && !r.Fetch.HardLimit:
		fault = "unknown acquire mode"
	}
	err := h.serveSession(c, r, fault, func(done delivery.Response) {
		size := 0
		for _, r := range done.Results {
			size += r.Bytes
		}
		h.quotas.chargeFetchedBytes(c, size)
		c.CountConsumed(size)
		c.ReplyShareFetch(h.shareFetchResponse(c, done))
	})
	if err != nil {
		c.Reply(&kmsg.ShareFetchResponse{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
	}
}

// serveSession authorizes a share request and passes it on to its session. A non-empty fault is the
// reason why the request is invalid. Either serveSession returns an error or reply is called.
func (h *shareAPI) serveSession(c *protocol.Call, r delivery.Request, fault string, reply func(delivery.Response)) error {
	if err := h.authorizeShareGroup(c, acl.Read, r.Group); err != nil {
		return err
	}
	if r.Group == "" || r.Member == "" || len(r.Member) > maxName {
		fault = "the group id or the member id is missing or too long"
	}
	if fault != "" {
		return fmt.Errorf("%w: %s", errInvalidRequest, fault)
	}
	c.ReleaseBody()
	r.Conn = c.Ctx()
	r.Authorize = func(topic string) error { return h.authz.check(c, acl.Read, acl.Topic, topic) }
	return h.share.Delivery.Serve(r, reply)
}

func (h *shareAPI) shareFetchResponse(c *protocol.Call, done delivery.Response) (*kmsg.ShareFetchResponse, [][]protocol.FileRange) {
	resp := &kmsg.ShareFetchResponse{AcquisitionLockTimeoutMillis: int32(done.LockDuration.Milliseconds())}
	slices.SortStableFunc(done.Results, func(a, b *delivery.PartitionResult) int { return bytes.Compare(a.Topic[:], b.Topic[:]) })
	hint := leaderHint{set: h.set}
	var endpoints []protocol.Endpoint
	records := make([][]protocol.FileRange, len(done.Results))
	for i, r := range done.Results {
		p := kmsg.ShareFetchResponseTopicPartition{
			Partition: r.Partition, ErrorCode: c.RecordErrorReason("", shareFetchCode(r.Err), r.Err),
			ErrorMessage:         errorMessage(r.Err),
			AcknowledgeErrorCode: codeOf(r.AckErr), AcknowledgeErrorMessage: errorMessage(r.AckErr),
		}
		records[i] = r.Records
		p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = -1, -1
		if l := hint.leader(cmp.Or(r.Err, r.AckErr)); l != nil {
			p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = l.ID, l.Epoch
			endpoints = hint.addEndpoint(endpoints, l, c.Conn().Listener)
		}
		for _, b := range r.Acquired {
			p.AcquiredRecords = append(p.AcquiredRecords, kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
				FirstOffset: b.First, LastOffset: b.Last, DeliveryCount: b.Deliveries,
			})
		}
		if i == 0 || r.Topic != done.Results[i-1].Topic {
			resp.Topics = append(resp.Topics, kmsg.ShareFetchResponseTopic{TopicID: r.Topic})
		}
		t := &resp.Topics[len(resp.Topics)-1]
		t.Partitions = append(t.Partitions, p)
	}
	for _, e := range endpoints {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareFetchResponseNodeEndpoint{
			NodeID: e.NodeID, Host: e.Host, Port: e.Port, Rack: nilIfEmpty(e.Rack),
		})
	}
	return resp, records
}

func shareFetchCode(err error) int16 {
	if errors.Is(err, share.ErrNoState) { // as in Kafka: clients retry this code, but not INVALID_REQUEST
		return codeUnknown
	}
	return codeOf(err)
}
