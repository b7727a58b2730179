package main

import (
	"crypto/rand"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/karsttest"
)

func TestFetchSkipsSegmentsEmptiedByCompaction(t *testing.T) {
	w := startSingleBroker(t, karsttest.Setting("log.cleaner.backoff.ms", "50"))
	w.expect("topic create t -p 1 -c segment.bytes=1MiB", 0)
	cl, value := w.client(), make([]byte, 600<<10) // a segment for each record
	_, _ = rand.Read(value)
	for range 6 {
		w.check(cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Key: []byte("k"), Value: value}).FirstErr())
	}
	w.expect("topic alter t -c cleanup.policy=compact", 0)
	logs, err := logread.PartitionLeaders(t.Context(), ops.Client{Kafka: cl, Admin: w.adm}, "t")
	w.check(err)
	reader := logread.Reader{Send: logread.TransportWithRetries(cl), MaxBytes: 1 << 20}
	w.waitUntil("the first fetch has the first record that is left", func() bool {
		f, err := reader.Fetch(t.Context(), logs[0], 0)
		w.check(err)
		for b, err := range logread.Batches(f) {
			w.check(err)
			if b.RecordCount() > 0 {
				return b.BaseOffset() >= 4
			}
		}
		return false
	})
}
