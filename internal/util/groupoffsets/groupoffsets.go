// Package groupoffsets fetches all committed offsets of groups. Use it instead of kadm's FetchOffsets
// and FetchManyOffsets, which can make a group appear to have no offsets.
//
// An OffsetFetch response of version 10 identifies topics only by id, and franz-go asks any broker for
// their names. If that request fails, or the broker's metadata is stale, kadm reports no error for the
// group. It lists the offsets under an empty topic name, with UNKNOWN_TOPIC_ID for each partition.
// That code does not indicate a deleted topic here, because a coordinator omits deleted topics.
package groupoffsets

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/util/timeutil"
)

var (
	// ErrTopicLookup does not wrap kerr.UnknownTopicID, which callers interpret as "not found".
	ErrTopicLookup = errors.New("failed to look up the topics of the group's committed offsets; " +
		"a broker is unreachable or has stale metadata")

	errOmitted = errors.New("the OffsetFetch response does not include the group")
)

// maxRetries is how often a fetch is retried. franz-go sends each lookup to the next broker.
const maxRetries = 5

// Fetch returns the committed offsets of a group. Individual partitions can still have errors, such as
// UNSTABLE_OFFSET_COMMIT.
func Fetch(ctx context.Context, admin *kadm.Client, group string) (kadm.OffsetResponses, error) {
	r := FetchMany(ctx, admin, group)[group]
	return r.Fetched, r.Err
}

// FetchMany is Fetch for several groups. The result has an entry for each of them.
func FetchMany(ctx context.Context, admin *kadm.Client, groups ...string) kadm.FetchOffsetsResponses {
	all := make(kadm.FetchOffsetsResponses, len(groups))
	backoff := timeutil.Backoff{First: 50 * time.Millisecond, Max: time.Second}
	for retries := 0; ; retries++ {
		fetched := admin.FetchManyOffsets(ctx, groups...)
		var failed []string
		for _, group := range groups {
			r, ok := fetched[group]
			if !ok {
				r = kadm.FetchOffsetsResponse{Group: group, Err: errOmitted}
			} else if hasUnknownTopic(r.Fetched) {
				r, failed = kadm.FetchOffsetsResponse{Group: group, Err: ErrTopicLookup}, append(failed, group)
			}
			all[group] = r
		}
		if len(failed) == 0 || retries == maxRetries || !timeutil.Sleep(ctx.Done(), backoff.Delay(retries)) {
			return all
		}
		groups = failed
	}
}

func hasUnknownTopic(fetched kadm.OffsetResponses) (found bool) {
	fetched.Each(func(o kadm.OffsetResponse) { found = found || errors.Is(o.Err, kerr.UnknownTopicID) })
	return found
}
