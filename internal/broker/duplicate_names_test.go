package broker_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Each request lists one resource 5,000 times. With a result for each, the response would take
// megabytes.
func TestDuplicateNamesDoNotAmplifyTheResponse(t *testing.T) {
	const times = 5000
	w := dial(t, withGroups(t))
	awaitCoordinator(w, "g")
	commit := commitReq(w, 8, "g", 5, 0)
	commit.Topics[0].Partitions[0].Metadata = new(strings.Repeat("m", 4000))
	want(t, "commit", codes(ask[*kmsg.OffsetCommitResponse](w, 8, commit))[0], 0)
	awaitCoordinator(w, "joined")
	joinAlone(w, 5, "joined", new(strings.Repeat("i", 200)))

	topic := kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"}
	for name, c := range map[string]struct {
		version int16
		repeat  func(n int) kmsg.Request
	}{
		"settings": {4, func(n int) kmsg.Request {
			return &kmsg.DescribeConfigsRequest{Resources: slices.Repeat([]kmsg.DescribeConfigsRequestResource{topic}, n)}
		}},
		"members": {5, func(n int) kmsg.Request {
			return &kmsg.DescribeGroupsRequest{Groups: slices.Repeat([]string{"joined"}, n)}
		}},
		"all offsets": {8, func(n int) kmsg.Request {
			return &kmsg.OffsetFetchRequest{Groups: slices.Repeat([]kmsg.OffsetFetchRequestGroup{{Group: "g"}}, n)}
		}},
		"one offset": {7, func(n int) kmsg.Request {
			return &kmsg.OffsetFetchRequest{
				Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: make([]int32, n)}},
			}
		}},
	} {
		size := func(n int) int { return len(ask[kmsg.Response](w, c.version, c.repeat(n)).AppendTo(nil)) }
		if once, twice, often := size(1), size(2), size(times); twice < once*3/2 || often > 5<<20/4 {
			t.Errorf("%s: %d bytes once, %d twice and %d for %d times", name, once, twice, often, times)
		}
	}
}

func TestRegexpAndReplicaPlacementCostsAreBounded(t *testing.T) {
	w := dial(t, withGroups(t))
	list := kmsg.NewPtrListTransactionsRequest()
	list.TransactionalIDPattern = new(strings.Repeat("a{1000}", 200))
	want(t, "a pattern of 200,000 terms", ask[*kmsg.ListTransactionsResponse](w, 2, list).ErrorCode, 128)

	names := []string{"t"}
	for i := range 50 {
		names = append(names, fmt.Sprint("new", i))
	}
	var got []kmsg.CreateTopicsResponseTopic
	allocations := testing.AllocsPerRun(1, func() {
		got = create(w, 7, func(req *kmsg.CreateTopicsRequest) {
			req.ValidateOnly = true
			for i := range req.Topics {
				req.Topics[i].NumPartitions = 10_000
			}
		}, names...)
	})
	want(t, "the first topic", got[0].ErrorCode, 0)
	want(t, "the second topic", got[1].ErrorCode, 44)
	want(t, "the one that exists", got[50].ErrorCode, 36)
	if allocations > 250_000 {
		t.Errorf("%.0f allocations: the topics that are refused were placed", allocations)
	}
}
