package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol/batch"
)

// occupy reserves all memory of a pool, to simulate other clients.
func occupy(t *testing.T, p *memory.Pool) *memory.Reservation {
	reservation := p.ForceReserve(int(p.Size()))
	t.Cleanup(reservation.Release)
	return &reservation
}

// zeros is a batch with one record of n zeros.
func zeros(t *testing.T, codec batch.Codec, n int) []byte {
	w := batch.NewBuilder(batch.BuilderOptions{Codec: codec})
	if err := w.Append(batch.Record{Timestamp: testTime.UnixMilli(), Value: make([]byte, n)}); err != nil {
		t.Fatal(err)
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestOnlyLargeDecompressionsWaitForMemory(t *testing.T) {
	r := newTestBroker(t, brokerOptions{})
	r.topic("t", 1, nil)
	r.topic("recompressed", 1, map[string]string{"compression.type": "zstd"})
	budget := r.srv.MemoryBudget()
	others := occupy(t, budget.Validation)
	var waiting []*client
	req := produceReq(9, 1)
	for codec := batch.Gzip; codec <= batch.Zstd; codec++ {
		c := r.dial()
		c.send(produceReq(9, 1, part{"t", 0, zeros(t, codec, 2<<20)}))
		waiting = append(waiting, c)
	}
	testkit.Eventually(t, "the large ones wait", func() bool {
		if ends, _ := r.mustGet("t", 0).OffsetBounds(-1); ends.End > 0 {
			t.Fatal("a large batch was validated without memory")
		}
		return budget.Validation.Waiting() == len(waiting)
	})
	c := r.dial()
	for codec := batch.None; codec <= batch.Zstd; codec++ {
		for _, topic := range []string{"t", "recompressed"} {
			if got := c.produce(9, 1, part{topic, 0, zeros(t, codec, 16<<10)}); got.ErrorCode != 0 {
				t.Errorf("a small %s batch for %s: error %d", codec, topic, got.ErrorCode)
			}
		}
	}
	others.Release()
	for i, c := range waiting {
		if code := c.receive(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode; code != 0 {
			t.Errorf("large batch %d: error %d", i, code)
		}
	}
	if used := budget.Validation.Used() + budget.SmallValidation.Used(); used != 0 {
		t.Errorf("%d bytes are not given back", used)
	}
}

func TestReadsIntoMemoryWaitForTheBudget(t *testing.T) {
	r := newTestBroker(t, brokerOptions{})
	r.topic("t", 1, nil)
	r.dial().produce(9, 1, part{"t", 0, zeros(t, batch.Gzip, 2<<20)}) // more than a conversion expects
	pool := r.srv.MemoryBudget().Reading
	others := occupy(t, pool)
	old, searcher := r.dial(), r.dial()
	fetch := fetchReq(3, 0, 1, from{topic: "t"})
	search := &kmsg.ListOffsetsRequest{Version: 1, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{
		Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: 1}},
	}}}
	old.send(fetch)
	searcher.send(search)
	testkit.Eventually(t, "both wait", func() bool { return pool.Waiting() == 2 })
	if got := r.dial().fetch(11, 0, 1, from{topic: "t"}); len(got[0].RecordBatches) == 0 {
		t.Error("an ordinary fetch gets no records meanwhile")
	}
	others.Release()
	if got := flatten(old.receive(fetch).(*kmsg.FetchResponse))[0]; got.ErrorCode != 0 || len(got.RecordBatches) == 0 {
		t.Errorf("conversion: error %d, %d bytes", got.ErrorCode, len(got.RecordBatches))
	}
	if got := searcher.receive(search).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]; got.Offset != 0 {
		t.Errorf("search: %+v", got)
	}
	testkit.Eventually(t, "the memory is given back", func() bool { return pool.Used() == 0 })
}

func TestOldConsumersGetLessWhileResponsesAreUnread(t *testing.T) {
	r := newTestBroker(t, brokerOptions{})
	r.topic("t", 2, nil)
	c := r.dial()
	c.produce(9, 1, part{"t", 0, zeros(t, batch.None, 100)})
	c.produce(9, 1, part{"t", 1, zeros(t, batch.None, 100<<10)})
	bytes := func(partition int32) int {
		return len(c.fetch(3, 0, 1, from{topic: "t", index: partition})[0].RecordBatches)
	}
	others := occupy(t, r.srv.MemoryBudget().Clients.Responses)
	if small, large := bytes(0), bytes(1); small == 0 || large != 0 {
		t.Errorf("while memory is short: %d and %d bytes", small, large)
	}
	others.Release()
	if bytes(1) == 0 {
		t.Error("no records afterwards")
	}
}

func TestOldConsumerGetsABatchAboveTheBrokersLimit(t *testing.T) {
	r := newTestBroker(t, brokerOptions{max: 10_000})
	r.topic("t", 1, nil)
	c := r.dial()
	c.produce(9, 1, part{"t", 0, zeros(t, batch.None, 20_000)})
	if got := c.fetch(2, 0, 1, from{topic: "t"})[0]; len(got.RecordBatches) < 20_000 {
		t.Errorf("%d bytes, error %d", len(got.RecordBatches), got.ErrorCode)
	}
}

func TestOverlongTopicNameCreatesNoFetchSession(t *testing.T) {
	r := newTestBroker(t, brokerOptions{})
	req := fetchReq(11, 0, 1, from{topic: string(make([]byte, 30_000))})
	req.SessionEpoch = 0
	if resp := r.dial().ask(req).(*kmsg.FetchResponse); resp.SessionID != 0 || flatten(resp)[0].ErrorCode == 0 {
		t.Errorf("session %d, error %d", resp.SessionID, flatten(resp)[0].ErrorCode)
	}
}
