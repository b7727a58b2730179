package protocol

import (
	"bytes"
	"encoding/binary"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/uuid"
)

func followerFetch() *FetchRequest {
	return &FetchRequest{
		ReplicaID: 3, ReplicaEpoch: 77, MaxWait: 500 * time.Millisecond, MinBytes: 1, MaxBytes: 10 << 20,
		SessionID: 9, SessionEpoch: 4, Pipelining: RequestPipelining{Set: true, Bulk: true, Handled: 3},
		Topics: []FetchTopic{
			{ID: uuid.UUID{1}, Partitions: []FetchPartition{
				{Index: 0, CurrentEpoch: 5, Offset: 100, LastFetchedEpoch: 4, LogStart: 7, MaxBytes: 1 << 20, SyncedEnd: 90, HighWatermark: 80},
				{Index: 6, CurrentEpoch: 5, Offset: 101, LastFetchedEpoch: -1, LogStart: 0, MaxBytes: 1 << 20, SyncedEnd: -1, HighWatermark: 81},
			}},
			{ID: uuid.UUID{2}, Partitions: []FetchPartition{{Index: 1, SyncedEnd: -1, Grant: FetchFlowCredit{4, 5, 6}}}},
		},
		Forgotten: []ForgottenTopic{{ID: uuid.UUID{3}, Partitions: []int32{8, 9}}},
	}
}

func TestKmsgDecodesFollowerFetch(t *testing.T) {
	frame := AppendFollowerFetch(nil, 42, followerFetch())
	if n := binary.BigEndian.Uint32(frame); int(n) != len(frame)-4 {
		t.Fatalf("size %d of a frame of %d bytes", n, len(frame))
	}
	head := []byte{0, 1, 0, FollowerFetchVersion, 0, 0, 0, 42, 255, 255, 0}
	body, ok := bytes.CutPrefix(frame[4:], head)
	if !ok {
		t.Fatalf("head %x", frame[4:])
	}
	req := kmsg.NewFetchRequest()
	req.Version = FollowerFetchVersion
	if err := req.ReadFrom(body); err != nil {
		t.Fatal(err)
	}
	if got := req.AppendTo(nil); !bytes.Equal(got, body) {
		t.Errorf("kmsg writes\n%x, not\n%x", got, body)
	}
	if s := req.ReplicaState; s.ID != 3 || s.Epoch != 77 || len(req.Topics[0].Partitions) != 2 || req.MaxWaitMillis != 500 {
		t.Errorf("%+v", req)
	}
}

// A request is reused, and the next may come from a release that sends fewer tags.
func TestFollowerFetchRequestRoundTrip(t *testing.T) {
	tagged := followerFetch()
	for _, topic := range tagged.Topics {
		for i := range topic.Partitions {
			p := &topic.Partitions[i]
			p.AgreedStart, p.Grant, p.SyncedEnd = AgreedLogStart{3, true}, FetchFlowCredit{1, 2, 3}, 5
		}
	}
	var got FetchRequest
	for _, want := range []*FetchRequest{tagged, followerFetch()} {
		body := AppendFollowerFetch(nil, 42, want)[4+11:]
		if err := got.decodeBody(FollowerFetchVersion, body, &interner{}); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(want, &got, cmpopts.IgnoreUnexported(FetchRequest{}), cmpopts.EquateEmpty()); d != "" {
			t.Error(d)
		}
	}
}

func followerResponse() *FetchResponse {
	return &FetchResponse{SessionID: 9, Pipelining: ResponsePipelining{true, 8}, Topics: []FetchTopicResult{
		{ID: uuid.UUID{1}, Partitions: []FetchPartitionResult{
			{Index: 0, HighWatermark: 100, StableOffset: 99, LogStart: 3, Bytes: realBatch, Position: FetchStreamPosition{4, 97}},
			{Index: 2, ErrorCode: 74, HighWatermark: -1, StableOffset: -1, LogStart: -1},
		}},
		{ID: uuid.UUID{2}, Partitions: []FetchPartitionResult{
			{Index: 1, HighWatermark: 7, StableOffset: 7, Diverging: &EpochEnd{Epoch: 3, End: 5}, LeaderHasTail: true},
		}},
	}}
}

// encodedFollowerResponse returns a frame without its size prefix.
func encodedFollowerResponse(r *FetchResponse) []byte {
	p := NewResponseBody()
	EncodeFetchResponse(FollowerFetchVersion, r, p)
	return p.buf[p.writeFrameHeader(42, true)+4:]
}

func TestFollowerFetchResponseRoundTrip(t *testing.T) {
	var got FollowerFetchResponse
	for range 2 { // into the same memory
		corr, err := got.Decode(encodedFollowerResponse(followerResponse()))
		if err != nil || corr != 42 {
			t.Fatal(corr, err)
		}
		want := FollowerFetchResponse{SessionID: 9, Pipelining: ResponsePipelining{true, 8}, Partitions: []FollowerFetchResult{
			{TopicID: uuid.UUID{1}, HighWatermark: 100, StableOffset: 99, LogStart: 3, Records: realBatch, Position: FetchStreamPosition{4, 97}},
			{TopicID: uuid.UUID{1}, Index: 2, ErrorCode: 74, HighWatermark: -1, StableOffset: -1, LogStart: -1},
			{
				TopicID: uuid.UUID{2}, Index: 1, HighWatermark: 7, StableOffset: 7,
				HasDiverging: true, Diverging: EpochEnd{3, 5}, LeaderHasTail: true,
			},
		}}
		if d := cmp.Diff(want, got, cmpopts.EquateEmpty()); d != "" {
			t.Fatal(d)
		}
	}
}

func FuzzFollowerFetchResponse(f *testing.F) {
	f.Add(encodedFollowerResponse(followerResponse()))
	f.Add(encodedFollowerResponse(&FetchResponse{ErrorCode: 71}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var a FollowerFetchResponse
		if _, err := a.Decode(b); err != nil {
			return
		}
		n := 0
		for _, p := range a.Partitions {
			n += len(p.Records)
		}
		if n > len(b) || len(a.Partitions) > len(b) {
			t.Fatal("more than there was")
		}
	})
}

func BenchmarkFollowerFetch(b *testing.B) {
	r, frame, buf := followerFetch(), encodedFollowerResponse(followerResponse()), []byte(nil)
	var a FollowerFetchResponse
	b.ReportAllocs()
	for b.Loop() {
		buf = AppendFollowerFetch(buf[:0], 1, r)
		if _, err := a.Decode(frame); err != nil {
			b.Fatal(err)
		}
	}
}
