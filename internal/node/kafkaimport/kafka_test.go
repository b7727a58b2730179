package kafkaimport_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit/backdate"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

const (
	metadataLog = "__cluster_metadata-0"
	firstFile   = "00000000000000000000.log"
)

// kafka writes the log directory of broker 1 as Kafka would. The interop tests use a real Kafka.
type kafka struct {
	t     *testing.T
	dir   string
	ends  map[string]int64 // by the name of the partition's directory
	ids   map[string]uuid.UUID
	made  byte  // topics so far
	epoch int16 // that txn stores
}

func newKafka(t *testing.T) *kafka {
	k := &kafka{t: t, dir: t.TempDir(), ends: map[string]int64{}, ids: map[string]uuid.UUID{}}
	k.write("meta.properties", "version=1\nnode.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n")
	return k
}

func (k *kafka) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k *kafka) path(name ...string) string { return filepath.Join(k.dir, filepath.Join(name...)) }

func (k *kafka) write(name, text string) { k.must(os.WriteFile(k.path(name), []byte(text), 0o644)) }

// append adds a batch to a log, which may have grown under Karst.
func (k *kafka) append(log string, o batch.BuilderOptions, records ...batch.Record) {
	w := batch.NewBuilder(o)
	for _, r := range records {
		k.must(w.Append(r))
	}
	b, err := w.Build()
	k.must(err)
	k.appendBatch(log, b)
}

func (k *kafka) appendBatch(log string, b batch.Batch) {
	k.must(os.MkdirAll(k.path(log), 0o755))
	bases, err := inspect.ListBaseOffsets(vfs.OS(), k.path(log), files.SuffixLog)
	k.must(err)
	b.SetBaseOffset(slices.Max(append(bases, 0)))
	segment := files.SegmentPath(k.path(log), b.BaseOffset(), files.SuffixLog)
	all, _ := os.ReadFile(segment)
	for old, rest, err := batch.SplitFirst(all); err == nil; old, rest, err = batch.SplitFirst(rest) {
		b.SetBaseOffset(old.NextOffset())
	}
	k.ends[log] = b.NextOffset()
	k.must(os.WriteFile(segment, append(all, b...), 0o644))
}

// produce appends records that are a year old.
func (k *kafka) produce(log string, o batch.BuilderOptions, values ...string) {
	var records []batch.Record
	for _, v := range values {
		records = append(records, batch.Record{Key: []byte("k"), Value: []byte(v), Timestamp: time.Now().AddDate(-1, 0, 0).UnixMilli()})
	}
	k.append(log, o, records...)
	k.must(backdate.SegmentsPastGracePeriod(vfs.OS(), k.path(log)))
}

func from(producer int64) batch.BuilderOptions {
	return batch.BuilderOptions{HasProducer: true, ProducerID: producer}
}

func inTxn(producer int64) batch.BuilderOptions {
	return batch.BuilderOptions{HasProducer: true, ProducerID: producer, Transactional: true}
}

// encode writes values in Kafka's flexible format.
func encode(b []byte, fields ...any) []byte {
	for _, f := range fields {
		switch f := f.(type) {
		case string:
			b = kbin.AppendCompactString(b, f)
		case int8:
			b = kbin.AppendInt8(b, f)
		case int16:
			b = kbin.AppendInt16(b, f)
		case int32:
			b = kbin.AppendInt32(b, f)
		case int64:
			b = kbin.AppendInt64(b, f)
		case uuid.UUID:
			b = kbin.AppendUuid(b, f)
		case []byte:
			b = append(b, f...)
		case []int32:
			b = kbin.AppendCompactArrayLen(b, len(f))
			for _, n := range f {
				b = kbin.AppendInt32(b, n)
			}
		default:
			panic(fmt.Sprintf("%T", f))
		}
	}
	return b
}

var noTags = []byte{0}

func oneTag(tag byte, value any) []byte {
	b := encode(nil, value)
	return append([]byte{1, tag, byte(len(b))}, b...)
}

func record(kind byte, fields ...any) batch.Record {
	return batch.Record{Value: encode([]byte{1, kind, 0}, fields...)}
}

// meta appends one batch to the metadata log.
func (k *kafka) meta(records ...batch.Record) {
	k.append(metadataLog, batch.BuilderOptions{}, records...)
}

// topic creates a topic with a partition for each list of replicas, and directories for those of broker 1.
func (k *kafka) topic(name string, replicas ...[]int32) {
	k.made++
	id := uuid.UUID{k.made, k.made, k.made, k.made, k.made, k.made}
	k.ids[name] = id
	k.meta(record(2, name, id, noTags))
	if len(replicas) == 0 {
		replicas = [][]int32{{1}}
	}
	for i, brokers := range replicas {
		k.meta(record(3, int32(i), id, brokers, brokers, []int32{}, []int32{}, brokers[0], int32(0), int32(0), noTags))
		log := fmt.Sprintf("%s-%d", name, i)
		if brokers[0] == 1 {
			k.must(os.MkdirAll(k.path(log), 0o755))
			k.write(filepath.Join(log, firstFile), "")
			k.must(files.WritePartitionMetadata(vfs.OS(), k.path(log), files.PartitionMetadata{TopicID: id}))
		}
	}
}

// set stores name=value settings.
func (k *kafka) set(kind metadata.ResourceType, resource string, settings ...string) {
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		k.meta(record(4, int8(kind), resource, name, value, noTags))
	}
}

func (k *kafka) isr(topic string, brokers ...int32) batch.Record {
	return record(5, int32(0), k.ids[topic], oneTag(0, brokers))
}

// txn stores the state of a transactional id whose transaction has one partition, and began at started.
func (k *kafka) txn(id string, producer int64, state metadata.TxnState, topic string, started time.Time) {
	if _, ok := k.ids["__transaction_state"]; !ok {
		k.topic("__transaction_state")
	}
	value := encode(nil, int16(1), producer, k.epoch, int32(600_000), int8(state), []byte{2}, topic, []int32{0}, noTags,
		started.UnixMilli(), started.UnixMilli(), noTags)
	k.append("__transaction_state-0", batch.BuilderOptions{}, batch.Record{Key: kbin.AppendString([]byte{0, 0}, id), Value: value})
}

// stop writes what a clean shutdown leaves.
func (k *kafka) stop() {
	var lines []string
	for log, end := range k.ends {
		if tp, kind := files.ParseDirName(log); kind == "" {
			lines = append(lines, fmt.Sprintf("%s %d %d\n", tp.Topic, tp.Partition, end))
		}
	}
	for _, name := range []string{files.RecoveryPointFile, files.HighWatermarkFile} {
		k.write(name, fmt.Sprintf("0\n%d\n%s", len(lines), strings.Join(lines, "")))
	}
	k.write(".kafka_cleanshutdown", `{"version":0,"brokerEpoch":0}`)
}

// zooKeeper turns the directory into one of a broker whose metadata was in ZooKeeper.
func (k *kafka) zooKeeper() {
	k.must(os.RemoveAll(k.path(metadataLog)))
	k.write("meta.properties", "version=0\nbroker.id=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n")
}
