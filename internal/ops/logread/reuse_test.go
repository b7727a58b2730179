package logread

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/testkit/reuse"
	"github.com/karstlog/karst/protocol/batch"
)

func genBatch(t *rapid.T) Batch {
	w := batch.NewBuilder(batch.BuilderOptions{
		Codec:       rapid.SampledFrom([]batch.Codec{batch.None, batch.Snappy}).Draw(t, "codec"),
		LeaderEpoch: rapid.Int32Min(0).Draw(t, "epoch"), ProducerID: rapid.Int64Min(1).Draw(t, "producer"),
		Transactional: rapid.Bool().Draw(t, "transactional"),
	})
	for _, r := range rapid.SliceOfN(rapid.Make[batch.Record](), 1, 3).Draw(t, "records") {
		r.Timestamp &= 1<<40 - 1
		if rapid.Bool().Draw(t, "null") {
			r.Key, r.Value, r.Headers = nil, nil, []batch.Header{{Key: []byte{}}}
		}
		if err := w.Append(r); err != nil {
			t.Fatal(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	copy(b.Payload(), reuse.MaybeCorrupt(t, b.Payload()))
	return Batch{Batch: b}
}

func TestReusedDecoderKeepsNoStateFromEarlierBatches(t *testing.T) {
	reuse.CheckDecoder(t, genBatch, func() func(Batch) ([]string, error) {
		d := NewDecoder(ops.TopicPartition{Topic: "t"}, 1<<20)
		return func(b Batch) (records []string, err error) {
			for r := range d.Records(b, 0) {
				records = append(records, fmt.Sprint(*r, r.Key == nil, r.Value == nil))
			}
			return records, d.Err()
		}
	})
}
