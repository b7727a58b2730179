package protocol

import (
	"context"
	"io"
	"log/slog"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/util/uuid"
)

// slowLog runs a server on a virtual clock. It returns the lines that the server logs while a
// client sends the requests and, after readDelay, reads the responses. Produce and OffsetCommit
// take 3 s. Fetch takes 1 s longer than its max wait, or 3 s longer if it names a topic.
func slowLog(t *testing.T, readDelay time.Duration, requests ...kmsg.Request) (lines []string) {
	const slow = 3 * time.Second
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := certstest.Must(NewServer(ServerOptions{
			Logger: slog.New(slog.NewTextHandler(&log, nil)), TopicName: func(uuid.UUID) string { return "by-id" },
			APIs: []API{
				metadataRoute(),
				NewProduceAPI(0, 13, func(c *Call, r *ProduceRequest) {
					if r.Acks == 0 {
						time.Sleep(slow)
						c.NoReply()
						return
					}
					resp := &ProduceResponse{}
					for _, topic := range r.Topics {
						resp.Topics = append(resp.Topics, ProduceTopicResult{Name: topic.Name, ID: topic.ID})
					}
					c.ReleaseRequest()
					time.AfterFunc(slow, func() { c.ReplyProduce(resp) })
				}),
				NewFetchAPI(0, 18, func(c *Call, r *FetchRequest) {
					c.MayWaitUntil(c.ReceivedAt().Add(r.MaxWait))
					resp, late := &FetchResponse{}, time.Second
					for _, topic := range r.Topics {
						late, resp.Topics = slow, []FetchTopicResult{
							{Name: "idle"}, {Name: topic.Name, Partitions: []FetchPartitionResult{{}}},
						}
					}
					time.AfterFunc(r.MaxWait+late, func() { c.ReplyFetch(resp) })
				}),
				NewAPI(0, 9, func(c *Call, r *kmsg.OffsetCommitRequest) {
					time.Sleep(slow)
					c.Reply(&kmsg.OffsetCommitResponse{Topics: []kmsg.OffsetCommitResponseTopic{
						{Topic: "t", Partitions: make([]kmsg.OffsetCommitResponseTopicPartition, 2)},
					}})
				}),
				NewAPI(0, 9, func(c *Call, r *kmsg.ListOffsetsRequest) { c.Reply(r.ResponseKind()) }).Sequential(),
			},
		}))
		near, far := net.Pipe()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var running sync.WaitGroup
		running.Go(func() { s.ServeRelayedConn(ctx, far, "", Identity{Principal: "User:app"}, func() error { return nil }) })
		running.Go(func() {
			time.Sleep(readDelay)
			_, _ = io.Copy(io.Discard, near)
		})
		for _, r := range requests {
			certstest.Must(near.Write(request(1, r)))
		}
		running.Wait()
		for _, m := range regexp.MustCompile(`msg="slow request" (.*) address=".*?"(.*)`).FindAllStringSubmatch(log.String(), -1) {
			lines = append(lines, m[1]+m[2])
		}
	})
	return lines
}

func TestSlowRequestsAreLoggedWithoutTheirIntendedWait(t *testing.T) {
	longPoll := &kmsg.FetchRequest{Version: 11, MaxWaitMillis: 30_000}
	slowFetch := &kmsg.FetchRequest{Version: 11, MaxWaitMillis: 500, Topics: []kmsg.FetchRequestTopic{{Topic: "t"}}}
	byID, wide := produce(13, -1, "", nil), produce(9, -1, strings.Repeat("x", 5000), nil)
	byID.Topics[0].TopicID = [16]byte{1}
	for _, name := range strings.Fields("a a b c d e f") {
		wide.Topics = append(wide.Topics, kmsg.ProduceRequestTopic{Topic: name})
	}
	const who, slowProduce = " user=User:app client_id=test ", "api=Produce took=3s intended_wait=0s"
	for name, c := range map[string]struct {
		readDelay time.Duration
		requests  []kmsg.Request
		want      string
	}{
		"a long poll and the requests behind it": {requests: []kmsg.Request{longPoll, metadata(), &kmsg.ListOffsetsRequest{}}},
		"a client that does not read":            {readDelay: time.Minute, requests: []kmsg.Request{metadata(), metadata()}},
		"a produce behind a long poll": {
			requests: []kmsg.Request{longPoll, produce(9, -1, "t", nil)}, want: slowProduce + who + "topics=[t] omitted=0",
		},
		"acks=0":     {requests: []kmsg.Request{produce(9, 0, "t", nil)}, want: slowProduce + who + "topics=[t] omitted=0"},
		"a topic id": {requests: []kmsg.Request{byID}, want: slowProduce + who + "topics=[by-id] omitted=0"},
		"many topics": {
			requests: []kmsg.Request{wide},
			want:     slowProduce + who + `topics="[` + strings.Repeat("x", 256) + ` a b c d]" more_topics=2 omitted=0`,
		},
		"a slow fetch": {
			requests: []kmsg.Request{slowFetch},
			want:     "api=Fetch took=3.5s intended_wait=500ms" + who + `topics="[t idle]" omitted=0`,
		},
		"another API": {
			requests: []kmsg.Request{&kmsg.OffsetCommitRequest{Group: "g"}},
			want:     "api=OffsetCommit took=3s intended_wait=0s" + who + "topics=[t] group=g omitted=0",
		},
	} {
		if got := strings.Join(slowLog(t, c.readDelay, c.requests...), "\n"); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestSlowRequestsAreLoggedAtALimitedRate(t *testing.T) {
	var requests []kmsg.Request
	for range slowRequestLines + 7 {
		requests = append(requests, produce(9, -1, "t", nil))
	}
	requests = append(requests, &kmsg.FetchRequest{Version: 11, MaxWaitMillis: 60_000, Topics: make([]kmsg.FetchRequestTopic, 1)})
	lines := slowLog(t, 0, requests...)
	if len(lines) != slowRequestLines+1 || !strings.HasSuffix(lines[slowRequestLines], " omitted=7") {
		t.Errorf("%d lines:\n%s", len(lines), strings.Join(lines, "\n"))
	}
}
