package errorstats

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/util/uuid"
)

type fixture struct {
	*Counters
	at time.Time
}

func newFixture() *fixture {
	r := &fixture{at: time.Unix(1_800_000_000, 0)}
	r.Counters = NewCounters(func() time.Time { return r.at }, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	return r
}

func (r *fixture) advance(seconds int) { r.at = r.at.Add(time.Duration(seconds) * time.Second) }

var (
	alice  = Caller{"User:alice", netip.MustParseAddr("192.0.2.1"), "shop"}
	orders = uuid.UUID{1}
)

func newClientError(request, name string) ClientError {
	return ClientError{Caller: alice, Request: request, Error: name, Class: ClassOf(request, name), Topic: "orders"}
}

// every lists the seconds from first to last.
func every(step, first, last int) (seconds []int) {
	for s := first; s <= last; s += step {
		seconds = append(seconds, s)
	}
	return seconds
}

func TestWhenErrorStreaksAreReportedAndEnd(t *testing.T) {
	const never, large, replicas, leader = -1, "MESSAGE_TOO_LARGE", "NOT_ENOUGH_REPLICAS", "NOT_LEADER_OR_FOLLOWER"
	restarts := slices.Concat(every(1, 0, 3), every(1, 20, 23), every(1, 40, 43), every(1, 60, 63), every(1, 80, 83))
	newTopic := func(r *ClientError, i int) { r.Topic = fmt.Sprint("t", i) }
	for _, c := range []struct {
		name, error string
		seconds     []int
		vary        func(*ClientError, int)
		from, until int
	}{
		{"steady", large, every(1, 0, 100), nil, 60, 115},
		{"under a minute", large, every(1, 0, 59), nil, never, never},
		{"three slips", large, []int{0, 40, 80}, nil, never, never},
		{"two bursts", large, append(every(1, 0, 10), every(1, 70, 80)...), nil, never, never},
		{"after a slip", large, append([]int{0}, every(1, 200, 300)...), nil, 260, 315},
		{"every five minutes", large, every(300, 0, 1200), nil, 900, 1530},
		{"an unknown reason", "ERROR_999", every(20, 0, 100), nil, 60, 160},
		{"a step", "CONCURRENT_TRANSACTIONS", every(1, 0, 100), nil, never, never},
		{"a rolling restart", replicas, restarts, nil, never, never},
		{"an outage", replicas, every(1, 0, 100), nil, 60, 115},
		{"timeouts", "REQUEST_TIMED_OUT", every(30, 0, 90), func(r *ClientError, _ int) { r.Waited = 30 * time.Second }, 60, 180},
		{"moving leaders", leader, every(1, 0, 200), func(r *ClientError, i int) { r.Partition = int32(i) }, never, never},
		{"the wrong broker", leader, every(1, 0, 100), nil, 60, 115},
		{"a deployment", "PRODUCER_FENCED", every(1, 0, 200), func(r *ClientError, i int) { r.TxnID = fmt.Sprint(i) }, never, never},
		{"two instances with one id", "PRODUCER_FENCED", every(20, 0, 100), func(r *ClientError, i int) {
			r.TxnID, r.ClientID, r.Request = "pay", fmt.Sprint(i), []string{produce, "EndTxn"}[i%2]
		}, 60, 160},
		{"new client ids", large, every(1, 0, 100), func(r *ClientError, i int) { r.ClientID = fmt.Sprint(i) }, 60, 115},
		{"new topics", large, every(1, 0, 100), newTopic, 60, 115},
		{"auto-creation", unknownTopic, every(1, 0, 200), newTopic, never, never},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, from, until := newFixture(), never, never
			for second := range 2000 {
				if i := slices.Index(c.seconds, second); i >= 0 {
					one := newClientError(produce, c.error)
					if c.vary != nil {
						c.vary(&one, i)
					}
					r.Add(one)
				}
				switch n := len(r.PersistentStreaks()); {
				case n > 1, n == 1 && from != never && until != second-1:
					t.Fatalf("second %d has %d streaks, and the one before ended at %d", second, n, until)
				case n == 1 && from == never:
					from, until = second, second
				case n == 1:
					until = second
				}
				r.advance(1)
			}
			if from != c.from || until != c.until {
				t.Errorf("reported from %d to %d, want %d to %d", from, until, c.from, c.until)
			}
		})
	}
}

func TestFloodOfNamesIsBoundedAndDoesNotHideOtherClients(t *testing.T) {
	r := newFixture()
	for second := range 61 {
		for i := range 300 {
			junk := newClientError("Metadata", "TOPIC_AUTHORIZATION_FAILED")
			junk.Principal, junk.Topic = "", fmt.Sprint(second, i, strings.Repeat("x", 1000))
			junk.ClientID = "\x1b[2J" + junk.Topic
			r.Add(junk)
			r.AddRejectedConn(Caller{ClientID: junk.Topic}, NameAuthFailed, "wrong password")
			r.AddProducedBatch(new(ProducerCache), junk.Caller, ProducedBatch{At: r.at, Topic: orders})
		}
		r.Add(newClientError(produce, "MESSAGE_TOO_LARGE"))
		r.advance(1)
	}
	r.AddProducedBatch(new(ProducerCache), alice, ProducedBatch{At: r.at, Topic: orders})
	writers, partial := r.Producers(func(uuid.UUID) bool { return true })
	if len(r.named) != 2*maxStreaksPerOwner+1 || len(writers) != maxProducersPerOwner+1 || !partial {
		t.Errorf("%d streaks and %d writers; partial: %t", len(r.named), len(writers), partial)
	}
	var got []string
	for _, s := range r.PersistentStreaks() {
		got = append(got, fmt.Sprint(s.Request, " ", s.Various, " ", s.Count))
		if len(s.Topic) > maxName || strings.Contains(s.ClientID, "\x1b") || len(s.Clients) > maxClients {
			t.Errorf("kept %+v", s)
		}
	}
	slices.Sort(got)
	if want := []string{"Connect true 18300", "Metadata true 18300", "Produce false 61"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	r.advance(4000)
	r.AddProducedBatch(new(ProducerCache), Caller{Host: alice.Host, ClientID: "live"}, ProducedBatch{At: r.at, Topic: uuid.UUID{2}})
	writers, partial = r.Producers(func(id uuid.UUID) bool { return id != orders })
	if len(r.PersistentStreaks())+len(r.named)+len(r.ownerCounts) != 0 || len(writers) != 1 || partial {
		t.Errorf("what is idle has not given way: %d streaks, writers %v", len(r.named), writers)
	}
}

func TestProducerRatesAndRecoveryAfterSuccessfulWrite(t *testing.T) {
	r, cache := newFixture(), new(ProducerCache)
	write := func(partition int32) {
		r.AddProducedBatch(cache, alice, ProducedBatch{At: r.at, Topic: orders, Partition: partition, Records: 5, Bytes: 500})
	}
	for range 100 {
		failed := newClientError(produce, "NOT_ENOUGH_REPLICAS")
		failed.WritesTo = orders
		r.Add(failed)
		write(1)
		r.advance(1)
	}
	all, _ := r.Producers(func(uuid.UUID) bool { return true })
	if w := all[0]; len(all) != 1 || w.Records != 500 || w.RecordRate != 5 || w.ByteRate != 500 || w.ErrorCount != 100 {
		t.Errorf("writers: %+v", all)
	}
	if !r.PersistentStreaks()[0].Current {
		t.Error("a write to another partition counts as the cure")
	}
	write(0)
	if r.PersistentStreaks()[0].Current {
		t.Error("a write to the refused partition does not")
	}
	twoTopics := func() { write(0); r.AddProducedBatch(cache, alice, ProducedBatch{At: r.at, Topic: uuid.UUID{2}}) }
	if n := testing.AllocsPerRun(10, twoTopics); n != 0 {
		t.Errorf("writes allocate %v times", n)
	}
}

func TestOnlyAClientThatWaitsForAMissingTopicIsReported(t *testing.T) {
	for gap, want := range map[int]int{5: 1, 20: 0} {
		r := newFixture()
		for range 20 {
			r.advance(gap)
			r.Add(newClientError("Metadata", unknownTopic))
		}
		if got := len(r.PersistentStreaks()); got != want {
			t.Errorf("every %d s: %d streaks, want %d", gap, got, want)
		}
	}
}

func TestOnlyDeniedAdminListingsAreNotReported(t *testing.T) {
	for request, want := range map[string]int{
		"DescribeAcls": 0, "DescribeConfigs": 0, "ListGroups": 0,
		"Metadata": 1, "ListOffsets": 1, "OffsetFetch": 1, "FindCoordinator": 1, "DescribeTopicPartitions": 1,
	} {
		r := newFixture()
		for range 20 {
			r.advance(10)
			r.Add(newClientError(request, "TOPIC_AUTHORIZATION_FAILED"))
		}
		if got := len(r.PersistentStreaks()); got != want {
			t.Errorf("%s: %d streaks, want %d", request, got, want)
		}
	}
}
