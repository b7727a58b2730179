package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/groupoffsets"
)

// A broker closes the connection if a request is too large, so every list that grows with the
// cluster is sent in chunks. A chunk has at most 10,000 items, which is Kafka's limit on the
// changes in one request, and when stored as records it fits into a batch of Kafka's default size.
const (
	maxChunkBytes = 1_000_000
	itemBytes     = 100 // the overhead of an item, in addition to its strings
)

// SplitIntoChunks splits a list into one chunk for each request. size returns the length of an
// item's strings in bytes. An empty list yields one empty chunk, because it often requests
// everything.
func SplitIntoChunks[T any](items []T, size func(T) int) (chunks [][]T) {
	from, bytes := 0, 0
	for i, item := range items {
		n := itemBytes + size(item)
		if bytes+n > maxChunkBytes && i > from {
			chunks, from, bytes = append(chunks, items[from:i:i]), i, 0
		}
		bytes += n
	}
	return append(chunks, items[from:])
}

// NameWireSize is the size function of SplitIntoChunks for a list of names.
func NameWireSize(name string) int { return len(name) }

// RequestInChunks calls a kadm method for each chunk of a list of names, and merges the results.
// Like kadm, it returns partial results together with an error, which is the first that occurred.
func RequestInChunks[M ~map[string]V, V any](ctx context.Context, ask func(context.Context, ...string) (M, error),
	names []string,
) (M, error) {
	spread := func(ctx context.Context, some []string) (M, error) { return ask(ctx, some...) }
	return queryChunks(ctx, spread, SplitIntoChunks(names, NameWireSize))
}

func queryChunks[M ~map[string]V, V, P any](ctx context.Context, ask func(context.Context, P) (M, error), chunks []P,
) (M, error) {
	all := M{}
	var first error
	for i, some := range chunks {
		if i > 0 && ctx.Err() != nil {
			return all, cmp.Or(first, ctx.Err())
		}
		got, err := ask(ctx, some)
		maps.Copy(all, got)
		first = cmp.Or(first, withoutRepeatedParts(err))
	}
	return all, first
}

// withoutRepeatedParts removes duplicates from a kadm.ShardErrors that has the same error for each
// item of a request. Callers also inspect the error for each item, which would otherwise take
// quadratic time.
func withoutRepeatedParts(err error) error {
	if parts, ok := errors.AsType[*kadm.ShardErrors](err); ok {
		seen := map[string]int{}
		parts.Errs = slices.DeleteFunc(parts.Errs, func(e kadm.ShardError) bool {
			key := fmt.Sprint(e.Broker.NodeID, e.Err)
			seen[key]++
			return seen[key] > 1
		})
	}
	return err
}

// FetchGroupOffsets is groupoffsets.FetchMany for any number of groups.
func (c Client) FetchGroupOffsets(ctx context.Context, groups []string) kadm.FetchOffsetsResponses {
	all := kadm.FetchOffsetsResponses{}
	for _, some := range SplitIntoChunks(groups, NameWireSize) {
		maps.Copy(all, groupoffsets.FetchMany(ctx, kadm.NewClient(c.Kafka), some...))
	}
	return all
}

// ChunkingRequestor returns a requestor that splits the list in a read-only request with
// SplitIntoChunks, and merges the responses. If one chunk fails, the whole request fails.
func ChunkingRequestor(to kmsg.Requestor) kmsg.Requestor { return chunkedRequestor(to.Request) }

type chunkedRequestor func(context.Context, kmsg.Request) (kmsg.Response, error)

// Request implements kmsg.Requestor.
func (send chunkedRequestor) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	switch r := req.(type) {
	case *kmsg.MetadataRequest:
		return sendChunks(ctx, send,
			SplitIntoChunks(r.Topics, func(t kmsg.MetadataRequestTopic) int { return len(*cmp.Or(t.Topic, new(""))) }),
			func(some []kmsg.MetadataRequestTopic) kmsg.Request { q := *r; q.Topics = some; return &q },
			func(all, a *kmsg.MetadataResponse) { all.Topics = slices.Concat(all.Topics, a.Topics) })
	case *kmsg.DescribeConfigsRequest:
		type item = kmsg.DescribeConfigsRequestResource
		const keyBytes = 32
		return sendChunks(ctx, send,
			SplitIntoChunks(r.Resources, func(t item) int { return len(t.ResourceName) + keyBytes*len(t.ConfigNames) }),
			func(some []item) kmsg.Request { q := *r; q.Resources = some; return &q },
			func(all, a *kmsg.DescribeConfigsResponse) { all.Resources = append(all.Resources, a.Resources...) })
	case *kmsg.DescribeGroupsRequest:
		return sendChunks(ctx, send, SplitIntoChunks(r.Groups, NameWireSize),
			func(some []string) kmsg.Request { q := *r; q.Groups = some; return &q },
			func(all, a *kmsg.DescribeGroupsResponse) { all.Groups = append(all.Groups, a.Groups...) })
	case *kmsg.ListOffsetsRequest:
		type item = kmsg.ListOffsetsRequestTopic
		return sendChunks(ctx, send, SplitIntoChunks(r.Topics, func(t item) int { return TopicWireSize(t.Topic, len(t.Partitions)) }),
			func(some []item) kmsg.Request { q := *r; q.Topics = some; return &q },
			func(all, a *kmsg.ListOffsetsResponse) { all.Topics = append(all.Topics, a.Topics...) })
	case *kmsg.DescribeLogDirsRequest: // a directory is listed once for each chunk
		type item = kmsg.DescribeLogDirsRequestTopic
		return sendChunks(ctx, send, SplitIntoChunks(r.Topics, func(t item) int { return TopicWireSize(t.Topic, len(t.Partitions)) }),
			func(some []item) kmsg.Request { q := *r; q.Topics = some; return &q },
			func(all, a *kmsg.DescribeLogDirsResponse) {
				all.Dirs, all.ErrorCode = append(all.Dirs, a.Dirs...), cmp.Or(all.ErrorCode, a.ErrorCode)
			})
	}
	return send(ctx, req)
}

// TopicWireSize returns the size of a topic with the given number of partitions, for
// SplitIntoChunks.
func TopicWireSize(name string, partitions int) int { return len(name) + itemBytes*max(0, partitions) }

// PartitionChunks is SplitIntoChunks for a set of partitions. It never splits a topic.
func PartitionChunks(set kadm.TopicsSet) (chunks []kadm.TopicsSet) {
	for _, topics := range SplitIntoChunks(set.Topics(), func(t string) int { return TopicWireSize(t, len(set[t])) }) {
		if len(topics) == len(set) {
			return []kadm.TopicsSet{set}
		}
		chunk := kadm.TopicsSet{}
		for _, t := range topics {
			chunk[t] = set[t]
		}
		chunks = append(chunks, chunk)
	}
	return chunks
}

// RequestPartitionsInChunks is RequestInChunks for a set of partitions, with results by topic.
func RequestPartitionsInChunks[M ~map[string]V, V any](ctx context.Context, ask func(context.Context, kadm.TopicsSet) (M, error),
	set kadm.TopicsSet,
) (M, error) {
	return queryChunks(ctx, ask, PartitionChunks(set))
}

func sendChunks[T any, A kmsg.Response](ctx context.Context, send chunkedRequestor, chunks [][]T,
	request func([]T) kmsg.Request, join func(all, next A),
) (all kmsg.Response, _ error) {
	for _, some := range chunks {
		switch resp, err := send(ctx, request(some)); {
		case err != nil:
			return nil, err
		case all == nil:
			all = resp
		default:
			join(all.(A), resp.(A))
		}
	}
	return all, nil
}
