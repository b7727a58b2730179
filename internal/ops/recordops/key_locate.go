package recordops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/util/humanize"
)

// KeyPartitions lists the partitions to which a topic's producers send a key, as inferred from a
// sample of its records. It determines only what a search reads first: a single record from another
// producer can be in any partition.
type KeyPartitions struct {
	Partitions []int32 // nil: the sample is inconclusive
	Reason     string  // a clause that names the Partitions, if there are any
}

const (
	sampledPartitions = 8
	sampledKeys       = 16 // at each end of a partition
	sampleBytes       = 16 << 10
)

// InferPartitions compares the oldest and newest keys of some partitions with the common
// partitioners. Kafka does not record which one a producer uses, nor when partitions were added.
// logs are of one topic.
func (k *KeyQuery) InferPartitions(ctx context.Context, c ops.Client, codec *Codec, logs []ops.LogRange) KeyPartitions {
	if len(logs) < 2 {
		return KeyPartitions{}
	}
	all, err := logread.PartitionLeaders(ctx, c, logs[0].Topic)
	var sample []*kgo.Record
	if err == nil {
		sample, err = sampleKeys(ctx, c.Kafka, all[0].ID, logs)
	}
	if err != nil {
		return KeyPartitions{}
	}
	return k.locateInSample(ctx, codec, sample, len(all))
}

func (k *KeyQuery) locateInSample(ctx context.Context, codec *Codec, sample []*kgo.Record, count int) KeyPartitions {
	fitting := fittingPartitioners(sample, count)
	if len(fitting) == 0 {
		return KeyPartitions{} // partitions were added, or producers choose in other ways
	}
	var p KeyPartitions
	for _, r := range sample {
		form, ok := k.encodedLike(codec.DecodeLazily(ctx, r).Key())
		if !ok {
			return KeyPartitions{}
		}
		for _, hash := range fitting {
			if form != nil {
				p.Partitions = append(p.Partitions, int32(hash(form, count)))
			}
		}
	}
	if p.Partitions == nil {
		return KeyPartitions{}
	}
	p.Partitions = slices.Compact(slices.Sorted(slices.Values(p.Partitions)))
	p.Reason = fmt.Sprintf("%s of %d first, because this topic's producers appear to send this key there",
		joinPartitions(p.Partitions), count)
	return p
}

func joinPartitions(numbers []int32) string {
	if len(numbers) == 1 {
		return "partition " + humanize.IDs(numbers)
	}
	return "partitions " + humanize.IDs(numbers)
}

// fittingPartitioners returns the partitioners that explain where all keys of a sample are.
func fittingPartitioners(sample []*kgo.Record, count int) []kgo.PartitionerHasher {
	return slices.DeleteFunc(partitioners(), func(hash kgo.PartitionerHasher) bool {
		return slices.ContainsFunc(sample, func(r *kgo.Record) bool { return hash(r.Key, count) != int(r.Partition) })
	})
}

// partitioners are the defaults of Java (murmur2), of librdkafka (CRC-32), and of Sarama and
// kafka-go (FNV-1a).
func partitioners() []kgo.PartitionerHasher {
	java := kgo.StickyKeyPartitioner(nil).ForTopic("")
	return []kgo.PartitionerHasher{
		func(key []byte, n int) int { return java.Partition(&kgo.Record{Key: key}, n) },
		func(key []byte, n int) int { return int(crc32.ChecksumIEEE(key) % uint32(n)) },
		kgo.SaramaCompatHasher(func(key []byte) uint32 {
			h := fnv.New32a()
			_, _ = h.Write(key) // a hash never fails
			return h.Sum32()
		}),
	}
}

// sampleKeys reads keys at both ends of some partitions. The first partition is among them, because
// it has existed longest.
func sampleKeys(ctx context.Context, cl *kgo.Client, id [16]byte, logs []ops.LogRange) ([]*kgo.Record, error) {
	logs = slices.DeleteFunc(slices.Clone(logs), func(g ops.LogRange) bool { return g.Start >= g.End })
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	n := min(len(logs), sampledPartitions)
	samples, errs := make([][]*kgo.Record, 2*n), make([]error, 2*n)
	var wg sync.WaitGroup
	for i := range n {
		g := logs[i*len(logs)/n]
		g.ID = id
		wg.Go(func() {
			samples[i], errs[i] = keysFrom(ctx, cl, g, g.Start)
			samples[n+i], errs[n+i] = keysFrom(ctx, cl, g, max(g.Start, g.End-sampledKeys))
		})
	}
	wg.Wait()
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return nil, errs[i]
	}
	return slices.Concat(samples...), nil
}

// keysFrom returns records with only their keys and the headers that name the keys' schemas.
func keysFrom(ctx context.Context, cl *kgo.Client, g ops.LogRange, from int64) (keys []*kgo.Record, _ error) {
	// The fetch waits only for records that the leader must load from the object store.
	reader := logread.Reader{Send: logread.TransportWithoutRetries(cl), MaxBytes: sampleBytes, Wait: time.Second}
	f, err := reader.Fetch(ctx, g, from)
	if err != nil || len(f.RecordBatches) == 0 {
		return nil, cmp.Or(err, errNoRecords)
	}
	decoder := logread.NewDecoder(g.TopicPartition, maxSampledBatch)
	for b, err := range logread.Batches(f) {
		if err != nil || b.Control() { // the sample skips a corrupt batch
			continue
		}
		for r := range decoder.Records(b, from) {
			if len(r.Key) > 0 && len(r.Key) < sampleBytes { // partitioners disagree on empty keys
				keys = append(keys, keyOnly(r))
			}
			if len(keys) == sampledKeys {
				return keys, nil
			}
		}
	}
	return keys, nil
}

// maxSampledBatch limits how many bytes of a batch are decompressed for the sample of keys. The
// records beyond the limit are skipped.
const maxSampledBatch = 4 << 20

var errNoRecords = errors.New("the broker returned no records")

func keyOnly(r *kgo.Record) *kgo.Record {
	key := &kgo.Record{Topic: r.Topic, Partition: r.Partition, Key: slices.Clone(r.Key)}
	for _, h := range r.Headers {
		if h.Key == keyPart.header {
			key.Headers = []kgo.RecordHeader{{Key: keyPart.header, Value: slices.Clone(h.Value)}}
		}
	}
	return key
}
