package protocol

import (
	"testing"

	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit/reuse"
)

// encodedBody is a request's body, and the most entries that it may have.
type encodedBody struct {
	version int16
	bytes   []byte
	entries int
}

func genBody(t *rapid.T, version int16, body []byte) encodedBody {
	entries := rapid.SampledFrom([]int{maxKept, maxEntries, 2}).Draw(t, "entries")
	return encodedBody{version, reuse.Damage(t, body), entries}
}

func decodingInto(r bodyDecoder) func(encodedBody) (bodyDecoder, error) {
	var names interner
	return func(b encodedBody) (bodyDecoder, error) {
		return r, r.decodeUpTo(b.entries, b.version, b.bytes, &names)
	}
}

func TestReusedProduceRequestKeepsNothing(t *testing.T) {
	reuse.Check(t, func(t *rapid.T) encodedBody {
		version := rapid.Int16Range(0, 13).Draw(t, "version")
		return genBody(t, version, genProduceRequest(t, version).AppendTo(nil))
	}, func() func(encodedBody) (bodyDecoder, error) {
		return decodingInto(new(ProduceRequest))
	}, cmpopts.IgnoreUnexported(ProduceRequest{}))
}

func TestReusedFetchRequestKeepsNothing(t *testing.T) {
	reuse.Check(t, func(t *rapid.T) encodedBody {
		if rapid.Bool().Draw(t, "from a client") {
			version := rapid.Int16Range(0, 18).Draw(t, "version")
			return genBody(t, version, genFetchRequest(t, version).AppendTo(nil))
		}
		r := followerFetch() // only followers send Karst's own tags
		r.Ahead = rapid.Make[FetchAhead]().Draw(t, "ahead")
		r.Topics = rapid.SliceOfN(rapid.Make[FetchTopic](), 0, 2).Draw(t, "topics")
		return genBody(t, FollowerFetchVersion, AppendFollowerFetch(nil, 42, r)[4+11:])
	}, func() func(encodedBody) (bodyDecoder, error) {
		return decodingInto(new(FetchRequest))
	}, cmpopts.IgnoreUnexported(FetchRequest{}))
}

func genFollowerResult(t *rapid.T) FetchPartitionResult {
	p := rapid.Make[FollowedPartition]().Draw(t, "partition")
	r := FetchPartitionResult{
		Index: p.Index, ErrorCode: p.ErrorCode, HighWatermark: p.HighWatermark, StableOffset: p.StableOffset,
		LogStart: p.LogStart, Bytes: p.Records,
	}
	if rapid.Bool().Draw(t, "has tags") {
		r.RemovedBelow, r.RemovalVersion, r.ForgottenBelow = p.RemovedBelow, p.RemovalVersion, p.ForgottenBelow
		r.SyncNow, r.Refill, r.HasTail = p.SyncNow, p.Refill, p.HasTail
		r.Diverging, r.Lacks, r.AgreedStart, r.Position = &p.Diverging, &p.Lacks, p.AgreedStart, p.Position
	}
	return r
}

func TestReusedFollowerAnswerKeepsNothing(t *testing.T) {
	reuse.Check(t, func(t *rapid.T) []byte {
		r := FetchResponse{
			ErrorCode: rapid.Int16().Draw(t, "error"), SessionID: rapid.Int32().Draw(t, "session"),
			Ahead: rapid.Make[AnswerAhead]().Draw(t, "ahead"),
		}
		for _, id := range rapid.SliceOfN(genID(), 0, 2).Draw(t, "topics") {
			results := rapid.SliceOfN(rapid.Custom(genFollowerResult), 0, 3).Draw(t, "results")
			r.Topics = append(r.Topics, FetchTopicResult{ID: id, Partitions: results})
		}
		return reuse.Damage(t, encodedAnswer(&r))
	}, func() func([]byte) (FollowerAnswer, error) {
		var a FollowerAnswer
		return func(frame []byte) (FollowerAnswer, error) {
			_, err := a.Decode(frame)
			return a, err
		}
	})
}
