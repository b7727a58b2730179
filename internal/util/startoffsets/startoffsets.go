// Package startoffsets resolves and commits the offsets at which a group member starts in
// partitions that have no committed offset.
//
// franz-go commits only partitions that have delivered records, whereas Java's consumer commits
// every assigned partition. Without an initial commit, a member that starts at the log end and
// stops before its first record would skip everything that is produced until it restarts.
package startoffsets

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// timeout bounds how long one unreachable broker can delay consuming from the other brokers.
const timeout = 10 * time.Second

// Offsets are positions by topic and partition.
type Offsets = map[string]map[int32]kgo.EpochOffset

// ResolveOnAssignment returns client options that resolve the positions "start" and "end" to
// offsets after each assignment. The member consumes from those offsets, and they are passed to
// resolved before fetching begins. err lists the partitions that could not be resolved; the client
// looks those up later automatically.
func ResolveOnAssignment(resolved func(ctx context.Context, cl *kgo.Client, starts Offsets, err error)) []kgo.Opt {
	var cl *kgo.Client // the two callbacks run one after the other on one goroutine
	return []kgo.Opt{
		kgo.OnOffsetsFetched(func(_ context.Context, c *kgo.Client, _ *kmsg.OffsetFetchResponse) error {
			cl = c
			return nil
		}),
		kgo.AdjustFetchOffsetsFn(func(ctx context.Context, assigned map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
			if cl == nil { // the application replaced the first callback
				return assigned, nil
			}
			starts, err := resolve(ctx, cl, assigned)
			if ctx.Err() != nil {
				return nil, ctx.Err() // a rebalance began; the client calls back after it
			}
			// A rebalance that begins now must not cancel the commit; it waits for this callback.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
			defer cancel()
			resolved(ctx, cl, starts, err)
			return assigned, nil
		}),
	}
}

// resolve replaces the positions "start" and "end" in assigned with offsets, and returns those
// offsets.
func resolve(ctx context.Context, cl *kgo.Client, assigned map[string]map[int32]kgo.Offset) (Offsets, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	adm := kadm.NewClient(cl)
	list, wanted := adm.ListStartOffsets, partitionsAt(assigned, kgo.NewOffset().AtStart())
	if len(wanted) == 0 {
		list, wanted = adm.ListEndOffsets, partitionsAt(assigned, kgo.NewOffset().AtEnd())
		if cl.OptValue(kgo.FetchIsolationLevel) == int8(1) {
			list = adm.ListCommittedOffsets
		}
	}
	if len(wanted) == 0 {
		return nil, nil
	}
	listed, _ := list(ctx, wanted.Topics()...) // a broker's failure shows as missing partitions
	starts := Offsets{}
	var errs []error
	wanted.Each(func(topic string, partition int32) {
		o, ok := listed.Lookup(topic, partition)
		if !ok || o.Err != nil || o.Offset < 0 {
			errs = append(errs, fmt.Errorf("%s-%d: the partition leader did not return an offset to start consuming from",
				topic, partition))
			return
		}
		if starts[topic] == nil {
			starts[topic] = map[int32]kgo.EpochOffset{}
		}
		starts[topic][partition] = kgo.EpochOffset{Epoch: -1, Offset: o.Offset}
		assigned[topic][partition] = kgo.NewOffset().At(o.Offset)
	})
	return starts, errors.Join(errs...)
}

func partitionsAt(assigned map[string]map[int32]kgo.Offset, position kgo.Offset) kadm.TopicsSet {
	set := kadm.TopicsSet{}
	for topic, partitions := range assigned {
		for partition, o := range partitions {
			if o == position {
				set.Add(topic, partition)
			}
		}
	}
	return set
}

// Commit commits offsets as the member, and returns the first error of the request or of a partition.
func Commit(ctx context.Context, cl *kgo.Client, offsets Offsets) (failed error) {
	if len(offsets) == 0 {
		return nil
	}
	cl.CommitOffsetsSync(ctx, offsets, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		failed = err
		if err != nil {
			return
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if failed == nil {
					failed = kerr.ErrorForCode(p.ErrorCode)
				}
			}
		}
	})
	return failed
}
