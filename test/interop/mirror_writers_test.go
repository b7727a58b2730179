package interop

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// sourceTopic is a topic of the mirror's source. Each has two partitions. The groups read those
// that begin with "shop.", and those that begin with "table." are compacted.
type sourceTopic struct {
	name     string
	writer   writerKind // the zero value writes nothing
	settings []string   // name=value
}

type writerKind struct {
	codec         string
	transactional bool
	old           bool // no headers and no idempotence, as in message formats 0 and 1
}

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// sourceTopics returns 50 topics. Releases that cannot store old formats store the same records
// in the newest.
func sourceTopics(release string) (all []sourceTopic) {
	add := func(name string, writer writerKind, settings ...string) {
		if release != kafka2 {
			settings = slices.DeleteFunc(settings, func(s string) bool { return strings.Contains(s, "format.version") })
		}
		if strings.HasPrefix(name, "table.") {
			settings = append(settings, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.2", "segment.ms=3000")
		}
		all = append(all, sourceTopic{name, writer, settings})
	}
	const format0, format1 = "message.format.version=0.9.0", "message.format.version=0.10.2"
	const appendTime = "message.timestamp.type=LogAppendTime"
	for _, codec := range slices.Sorted(maps.Keys(codecs)) {
		add("shop."+codec, writerKind{codec: codec})
		add("shop.append-time-"+codec, writerKind{codec: codec}, appendTime)
		add("table."+codec, writerKind{codec: codec})
		old := (writerKind{codec: codec, old: true})
		if codec != "zstd" {
			add("shop.format0-"+codec, old, format0)
			add("shop.format1-"+codec, old, format1)
			add("shop.format1-append-time-"+codec, old, format1, appendTime)
		}
	}
	for i := range 12 {
		writer := writerKind{codec: []string{"lz4", "zstd"}[i%2], transactional: true}
		if i < 10 {
			add(fmt.Sprint("shop.txn-", i), writer)
		} else {
			add(fmt.Sprint("table.txn-", i), writer)
		}
	}
	add("table.format0", writerKind{codec: "snappy", old: true}, format0)
	add("table.format1", writerKind{codec: "gzip", old: true}, format1)
	add("shop.upgraded", writerKind{codec: "gzip", old: true}, format0)
	add("shop.recompressed", writerKind{codec: "gzip"}, "compression.type=zstd")
	add("shop.year-old", writerKind{codec: "none"}, "retention.ms=-1")
	add("shop.trimmed", writerKind{codec: "lz4"})
	add("grown", writerKind{codec: "none"})
	for _, name := range []string{"shop.empty", "shop.emptied", "table.empty", "counts"} {
		add(name, writerKind{})
	}
	return all
}

// writers write to all topics in rounds. Every third round's transactions are aborted.
type writers struct {
	topics []sourceTopic

	mu struct {
		sync.Mutex
		rounds    int
		committed map[partitionID][]string // the values, as content has them
	}
}

func newWriters(topics []sourceTopic) *writers {
	w := &writers{topics: topics}
	w.mu.committed = map[partitionID][]string{}
	return w
}

// topicsOf returns the topics that a group reads. librdkafka 2.11 cannot parse the old formats in
// the responses of Kafka 2.8.
func (w *writers) topicsOf(group string) (names []string) {
	for _, topic := range w.topics {
		if strings.HasPrefix(topic.name, "shop.") && (group == "java" || !topic.writer.old) {
			names = append(names, topic.name)
		}
	}
	return names
}

// start writes to a cluster until stop is called. Stop lets the round end, and may be called twice.
func (w *writers) start(ctx context.Context, bootstrap string, failed func(error)) (stop func()) {
	clients := map[writerKind]*kgo.Client{}
	for _, topic := range w.topics {
		if topic.writer != (writerKind{}) && clients[topic.writer] == nil {
			clients[topic.writer] = topic.writer.client(bootstrap)
		}
	}
	stopping := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			began := time.Now()
			if err := w.round(ctx, clients); err != nil {
				if ctx.Err() == nil {
					failed(err)
				}
				return
			}
			select {
			case <-stopping:
				return
			case <-time.After(300*time.Millisecond + time.Since(began)): // less on a busy machine
			}
		}
	})
	return sync.OnceFunc(func() {
		close(stopping)
		running.Wait()
		for _, cl := range clients {
			cl.Close()
		}
	})
}

func (k writerKind) client(bootstrap string) *kgo.Client {
	opts := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.ProducerBatchCompression(codecs[k.codec]),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1), kgo.RetryTimeout(time.Minute),
		kgo.RequestRetries(1000), kgo.MetadataMinAge(100 * time.Millisecond),
	}
	switch {
	case k.transactional:
		opts = append(opts, kgo.TransactionalID("writer-"+k.codec), kgo.TransactionTimeout(2*time.Minute))
	case k.old:
		opts = append(opts, kgo.DisableIdempotentWrite())
	}
	return orPanic(kgo.NewClient(opts...))
}

func (w *writers) round(ctx context.Context, clients map[writerKind]*kgo.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	round, errs := w.rounds(), make(chan error)
	for kind, cl := range clients {
		go func() { errs <- w.write(ctx, cl, kind, round) }()
	}
	var all error
	for range clients {
		all = errors.Join(all, <-errs)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.rounds++
	return all
}

func (w *writers) write(ctx context.Context, cl *kgo.Client, kind writerKind, round int) error {
	var records []*kgo.Record
	for _, topic := range w.topics {
		if topic.writer == kind {
			records = append(records, topic.records(round)...)
		}
	}
	commit := !kind.transactional || round%3 != 2
	if kind.transactional {
		if err := cl.BeginTransaction(); err != nil {
			return err
		}
	}
	err := cl.ProduceSync(ctx, records...).FirstErr()
	if err == nil && kind.transactional {
		err = cl.EndTransaction(ctx, kgo.TransactionEndTry(commit))
	}
	if err != nil {
		return fmt.Errorf("round %d of the writer %+v: %w", round, kind, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range records {
		id := (partitionID{r.Topic, r.Partition})
		if commit {
			w.mu.committed[id] = append(w.mu.committed[id], quoted(r.Value))
		}
	}
	return nil
}

// records returns a round's batch. Its first and third keys recur and the others do not, so
// compaction leaves gaps inside it. Its timestamps are out of order.
func (s sourceTopic) records(round int) (batch []*kgo.Record) {
	keys := []string{
		fmt.Sprint("a", round%4), fmt.Sprint("once", round), fmt.Sprint("b", round%6), fmt.Sprint("last", round),
	}
	for i, key := range keys {
		r := &kgo.Record{
			Topic: s.name, Partition: int32(round % 2), Key: []byte(key),
			Value:     fmt.Appendf(nil, "%d.%d%s", round, i, strings.Repeat("v", 30)), // long enough to compress
			Timestamp: time.Now().Add(-time.Duration(i%3) * time.Millisecond),
		}
		if !s.writer.old {
			r.Headers = []kgo.RecordHeader{{Key: "h", Value: []byte(key)}, {Key: "h"}, {Key: "empty", Value: []byte{}}}
		}
		switch {
		case s.name == "shop.year-old":
			r.Timestamp = r.Timestamp.AddDate(-1, 0, 0)
		case strings.HasPrefix(s.name, "table.") && i == 2 && round%5 == 0:
			r.Value = nil
		case strings.HasPrefix(s.name, "shop.") && !s.writer.transactional && i == 1:
			r.Key = nil
		}
		batch = append(batch, r)
	}
	return batch
}

func (w *writers) rounds() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.rounds
}

func (w *writers) committed() map[partitionID][]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.mu.committed)
}
