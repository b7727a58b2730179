package ops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
)

func manyNames(n, length int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%0*d", length, i))
	}
	return names
}

func TestChunkedRequestsFitTheBrokersSizeLimit(t *testing.T) {
	broker := chunkedRequestor(func(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
		if len(req.AppendTo(nil)) > 4<<20 {
			return nil, io.EOF
		}
		resp := &kmsg.MetadataResponse{}
		for _, topic := range req.(*kmsg.MetadataRequest).Topics {
			resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{Topic: topic.Topic})
		}
		return resp, nil
	})
	same := func(t kmsg.MetadataResponseTopic, name string) bool { return *t.Topic == name }
	for _, names := range [][]string{nil, manyNames(100_000, 50), manyNames(200, 30_000)} {
		resp, err := MetadataRequest(names).RequestWith(t.Context(), broker)
		if err != nil || !slices.EqualFunc(resp.Topics, names, same) {
			t.Errorf("%d names do not come back: %v", len(names), err)
		}
	}
}

func TestFailedChunkIsReportedOnce(t *testing.T) {
	names := manyNames(20_000, 100) // four chunks
	got, failure := RequestInChunks(t.Context(), func(_ context.Context, some ...string) (map[string]error, error) {
		if some[0] == names[0] {
			return nil, &kadm.ShardErrors{Errs: slices.Repeat([]kadm.ShardError{{Err: io.EOF}}, len(some))}
		}
		results := map[string]error{}
		for _, name := range some {
			results[name] = nil
		}
		results[some[0]] = kerr.GroupIDNotFound
		return results, nil
	}, names)
	if parts, _ := errors.AsType[*kadm.ShardErrors](failure); len(got) != 15_000 || len(parts.Errs) != 1 {
		t.Fatalf("%d results, %v", len(got), failure)
	}
	text := operr.Text(operr.ForEachJoinErrors(names, func(name string) error {
		own, found := got[name]
		return operr.Wrap(name, operr.ItemError(found, own, failure))
	}))
	if strings.Count(text, "EOF") != 1 || !strings.Contains(text, "and 4999 more") || !strings.HasPrefix(text, "4 errors") {
		t.Errorf("%.1000s", text)
	}
}

func TestChunkedChangeKeepsOutcomesBeforeAFailure(t *testing.T) {
	got, err := alterInChunks([][]string{{"a"}, {"b"}, {"c"}}, strings.Clone, func(some []string) ([]TopicOutcome, error) {
		if some[0] == "b" {
			return nil, io.EOF
		}
		return []TopicOutcome{{Topic: some[0]}}, nil
	})
	if err != nil || len(got) != 3 || got[0].Err != nil || !errors.Is(got[1].Err, io.EOF) || got[2].Err == nil {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestConfigsOfManyTopicsAreAlteredInChunks(t *testing.T) {
	var req kmsg.IncrementalAlterConfigsRequest
	for _, name := range manyNames(40_000, 200) {
		req.Resources = append(req.Resources, AlterConfigsResource(TopicResource(name), TopicResource(name).Set("1", "k")))
	}
	broker := chunkedRequestor(func(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
		if len(req.AppendTo(nil)) > 4<<20 {
			return nil, io.EOF
		}
		n := len(req.(*kmsg.IncrementalAlterConfigsRequest).Resources)
		return &kmsg.IncrementalAlterConfigsResponse{Resources: make([]kmsg.IncrementalAlterConfigsResponseResource, n)}, nil
	})
	if responses, err := alterConfigsInChunks(t.Context(), broker, req); err != nil || len(responses) != 40_000 {
		t.Errorf("%d answers: %v", len(responses), err)
	}
}
