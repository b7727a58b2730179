package mirrortest

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/uuid"
)

// fetchSession has the partitions of one fetch session (KIP-227).
type fetchSession map[fetchKey]*fetchEntry

// fetchKey has the topic's name or its id, as the request has.
type fetchKey struct {
	topic string
	id    uuid.UUID
	index int32
}

type fetchEntry struct {
	request    kmsg.FetchRequestTopicPartition
	start, end int64 // in the last response
}

// EvictSessions evicts all fetch sessions.
func (s *Source) EvictSessions() { s.WithState(func(*State) { clear(s.sessions) }) }

func (s *Source) fetch(broker int32, req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	session := fetchSession{}
	switch {
	case req.SessionEpoch == 0:
		resp.SessionID = int32(len(s.requests)) + 1 // never used before
		s.sessions[resp.SessionID] = session
	case req.SessionEpoch > 0 && s.sessions[req.SessionID] == nil:
		resp.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return
	case req.SessionEpoch > 0:
		resp.SessionID, session = req.SessionID, s.sessions[req.SessionID]
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			session[fetchKey{t.Topic, t.TopicID, p.Partition}] = &fetchEntry{request: p, end: -1}
		}
	}
	for _, t := range req.ForgottenTopics {
		for _, index := range t.Partitions {
			delete(session, fetchKey{t.Topic, t.TopicID, index})
		}
	}
	for key, e := range session {
		p := s.state.read(broker, key, e.request)
		if p.ErrorCode != 0 || len(p.RecordBatches) > 0 || p.LogStartOffset != e.start || p.HighWatermark != e.end {
			e.start, e.end = p.LogStartOffset, p.HighWatermark
			resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{
				Topic: key.topic, TopicID: key.id, Partitions: []kmsg.FetchResponseTopicPartition{p},
			})
		}
	}
}

// read returns all batches of a partition from the requested offset on.
func (st *State) read(broker int32, key fetchKey, q kmsg.FetchRequestTopicPartition) kmsg.FetchResponseTopicPartition {
	out := kmsg.NewFetchResponseTopicPartition()
	out.Partition, out.HighWatermark = key.index, -1
	for name, t := range st.Topics {
		if !key.id.IsZero() && t.ID == key.id {
			key.topic = name
		}
	}
	switch p, code := st.leaderPartition(broker, key.topic, key.index, q.CurrentLeaderEpoch); {
	case key.topic == "":
		out.ErrorCode = kerr.UnknownTopicID.Code
	case p == nil:
		out.ErrorCode = code
	case st.Topics[key.topic].denies(kmsg.ACLOperationRead):
		out.ErrorCode = kerr.TopicAuthorizationFailed.Code
	case q.FetchOffset < p.Start || q.FetchOffset > p.End:
		out.ErrorCode = kerr.OffsetOutOfRange.Code
	default:
		out.LogStartOffset, out.LastStableOffset, out.HighWatermark = p.Start, p.End-p.Unstable, p.End
		for _, b := range p.Batches {
			if b.NextOffset() > q.FetchOffset {
				out.RecordBatches = append(out.RecordBatches, b...)
			}
		}
	}
	return out
}

func hasRecords(resp *kmsg.FetchResponse) bool {
	return slices.ContainsFunc(resp.Topics, func(t kmsg.FetchResponseTopic) bool {
		return len(t.Partitions[0].RecordBatches) > 0
	})
}
