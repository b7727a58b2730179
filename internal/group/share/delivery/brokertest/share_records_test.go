package brokertest

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/batch"
)

// batches fetches and returns the base offsets of the batches in the response, which must be intact.
func (s *shareSession) batches(maxBytes int32) (offsets []int64) {
	resp := s.send(&kmsg.ShareFetchRequest{
		GroupID: &s.name, MemberID: &s.member, ShareSessionEpoch: s.epoch, MaxBytes: maxBytes, MaxRecords: 100,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: s.id, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}},
	}).(*kmsg.ShareFetchResponse)
	p := resp.Topics[0].Partitions[0]
	s.want(p.ErrorCode, 0)
	s.want(len(p.AcquiredRecords) > 0, len(p.Records) > 0)
	for rest := p.Records; len(rest) > 0; {
		b, after, err := batch.SplitFirst(rest)
		s.want(err, nil)
		s.want(b.Check(), nil)
		offsets, rest = append(offsets, b.BaseOffset()), after
	}
	return offsets
}

func TestShareFetchSendsExactlyTheAcquiredBatches(t *testing.T) {
	b := karsttest.Start(t, shareOptions()...)
	r := newShareFixture(t, b.Bootstrap(), "jobs")
	large, medium := strings.Repeat("x", 200_000), strings.Repeat("y", 40_000) // around the size of one read
	r.produce(r.client(kgo.ProducerBatchCompression(kgo.NoCompression())), "0", "1", "2", medium, medium, large, "6", large)
	r.want(r.reset(0), nil)
	first, second := r.session("a"), r.session("b")
	r.want(first.next(3), "0-2#1")
	r.want(first.ack(0, kgo.AckRelease, kgo.AckAccept, kgo.AckRelease), 0)
	r.want(second.batches(0), "[]") // as on Kafka
	r.want(second.batches(300_000), "[0 2 3 4 5 6]")
	r.want(second.batches(1), "[7]")
}

func TestShareFetchDoesNotWaitAtTheEndOfASegment(t *testing.T) {
	b := karsttest.Start(t, shareOptions("log.segment.bytes=1048576")...)
	r := newShareFixture(t, b.Bootstrap(), "jobs")
	large := strings.Repeat("x", 600_000)
	r.produce(r.client(kgo.ProducerBatchCompression(kgo.NoCompression())), "0", large, large)
	r.want(r.reset(0), nil)
	s := r.session("a")
	r.want(s.next(1), "0-0#1")
	s.minBytes = 700_000
	defer time.AfterFunc(time.Minute, s.conn.Close).Stop()
	r.want(s.fetch(1, time.Hour), "1-1#1")
}
