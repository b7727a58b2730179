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
	entries := rapid.SampledFrom([]int{maxPooledEntries, maxEntries, 2}).Draw(t, "entries")
	return encodedBody{version, reuse.MaybeCorrupt(t, body), entries}
}

func decodingInto(r bodyDecoder) func(encodedBody) (bodyDecoder, error) {
	var names interner
	return func(b encodedBody) (bodyDecoder, error) {
		return r, r.decodeUpTo(b.entries, b.version, b.bytes, &names)
	}
}

func TestReusedProduceRequestHasNoStaleState(t *testing.T) {
	reuse.CheckDecoder(t, func(t *rapid.T) encodedBody {
		version := rapid.Int16Range(0, 13).Draw(t, "version")
		return genBody(t, version, genProduceRequest(t, version).AppendTo(nil))
	}, func() func(encodedBody) (bodyDecoder, error) {
		return decodingInto(new(ProduceRequest))
	}, cmpopts.IgnoreUnexported(ProduceRequest{}))
}

func TestReusedFetchRequestHasNoStaleState(t *testing.T) {
	reuse.CheckDecoder(t, func(t *rapid.T) encodedBody {
		if rapid.Bool().Draw(t, "from a client") {
			version := rapid.Int16Range(0, 18).Draw(t, "version")
			return genBody(t, version, genFetchRequest(t, version).AppendTo(nil))
		}
		r := followerFetch() // only followers send Karst's own tags
		r.Pipelining = rapid.Make[RequestPipelining]().Draw(t, "ahead")
		r.Topics = rapid.SliceOfN(rapid.Make[FetchTopic](), 0, 2).Draw(t, "topics")
		return genBody(t, FollowerFetchVersion, AppendFollowerFetch(nil, 42, r)[4+11:])
	}, func() func(encodedBody) (bodyDecoder, error) {
		return decodingInto(new(FetchRequest))
	}, cmpopts.IgnoreUnexported(FetchRequest{}))
}

func genFollowerResult(t *rapid.T) FetchPartitionResult {
	p := rapid.Make[FollowerFetchResult]().Draw(t, "partition")
	r := FetchPartitionResult{
		Index: p.Index, ErrorCode: p.ErrorCode, HighWatermark: p.HighWatermark, StableOffset: p.StableOffset,
		LogStart: p.LogStart, Bytes: p.Records,
	}
	if rapid.Bool().Draw(t, "has tags") {
		r.RemovedBelow, r.RemovalVersion, r.ProducersDroppedBelow = p.RemovedBelow, p.RemovalVersion, p.ProducersDroppedBelow
		r.SyncNow, r.MustRebuild, r.LeaderHasTail = p.SyncNow, p.MustRebuild, p.LeaderHasTail
		r.Diverging, r.LossPoint, r.AgreedStart, r.Position = &p.Diverging, &p.LossPoint, p.AgreedStart, p.Position
	}
	return r
}

func TestReusedFollowerFetchResponseHasNoStaleState(t *testing.T) {
	reuse.CheckDecoder(t, func(t *rapid.T) []byte {
		r := FetchResponse{
			ErrorCode: rapid.Int16().Draw(t, "error"), SessionID: rapid.Int32().Draw(t, "session"),
			Pipelining: rapid.Make[ResponsePipelining]().Draw(t, "ahead"),
		}
		for _, id := range rapid.SliceOfN(genID(), 0, 2).Draw(t, "topics") {
			results := rapid.SliceOfN(rapid.Custom(genFollowerResult), 0, 3).Draw(t, "results")
			r.Topics = append(r.Topics, FetchTopicResult{ID: id, Partitions: results})
		}
		return reuse.MaybeCorrupt(t, encodedFollowerResponse(&r))
	}, func() func([]byte) (FollowerFetchResponse, error) {
		var a FollowerFetchResponse
		return func(frame []byte) (FollowerFetchResponse, error) {
			_, err := a.Decode(frame)
			return a, err
		}
	})
}
