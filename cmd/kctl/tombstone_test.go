package main

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/karsttest"
)

func compacted(name string, partitions int32) karsttest.Option {
	return karsttest.Topic(name, partitions, "cleanup.policy", "compact")
}

// store writes a value for each key, with librdkafka's default partitioner.
func (w harness) store(topic string, partitions uint32, keys ...string) {
	var records []*kgo.Record
	for _, key := range keys {
		p := int32(crc32.ChecksumIEEE([]byte(key)) % partitions)
		records = append(records, &kgo.Record{Topic: topic, Partition: p, Key: []byte(key), Value: []byte("v")})
	}
	w.check(w.cl.ProduceSync(w.Context(), records...).FirstErr())
}

// liveKeys returns the keys that compaction would keep, in hex.
func (w harness) liveKeys(topic string) (keys []string) {
	live := map[[2]string]bool{}
	out, _, _ := execute(w.T, "", w.argv("consume "+topic+` -f %p,%k{hex},%V\n`)...)
	for line := range strings.Lines(out) {
		f := strings.Split(strings.TrimSpace(line), ",")
		live[[2]string{f[0], f[1]}] = f[2] != "0" && f[2] != "-1"
	}
	maps.DeleteFunc(live, func(_ [2]string, live bool) bool { return !live })
	for at := range live {
		keys = append(keys, at[1])
	}
	return slices.Sorted(slices.Values(keys))
}

func (w harness) assertLiveKeys(topic string, keys ...string) {
	w.Helper()
	var want []string
	for _, key := range keys {
		want = append(want, fmt.Sprintf("%x", key))
	}
	if got := w.liveKeys(topic); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		w.Errorf("compaction would keep %d keys of %s, want %d: %.200s", len(got), topic, len(want), fmt.Sprint(got))
	}
}

func longKey(n int) string { return string(binary.BigEndian.AppendUint64(nil, uint64(n))) }

// avroKey is a long, or a record of one long, with a schema id.
func avroKey(id byte, n int) string {
	return string(binary.AppendVarint([]byte{0, 0, 0, 0, id}, int64(n)))
}

// registerKeySchemas registers schemas with the ids 1, 2 and so on.
func (w harness) registerKeySchemas(subjectsAndSchemas ...string) {
	for pair := range slices.Chunk(subjectsAndSchemas, 2) {
		w.awaitStatus("schema register "+pair[0]+" --type avro -f "+w.file(pair[1]), 0, "")
	}
}

const customerKey = `{"type":"record","name":"Customer","fields":[{"name":"id","type":"long"}]}`

func TestTombstonesEraseKeysOfEveryEncoding(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t)
	w.registerKeySchemas("avro-key", customerKey, "avro-key", `{"doc":"new",`+customerKey[1:])
	for _, c := range []struct {
		topic, flags, line string
		partitions, keys   int
		key                func(int) string
	}{
		{"text", `--tombstone --parse %k\n`, "c%d", 3, 3000, func(n int) string { return fmt.Sprint("c", n) }},
		{"json", "--input jsonl", `{"key":"c%d","value":null}`, 3, 100, func(n int) string { return fmt.Sprint("c", n) }},
		{"long", `--tombstone --parse %k\n`, "%d", 1, 100, longKey},
		{"int", "--input jsonl", `{"key":%d,"value":null}`, 3, 100, func(n int) string { return longKey(n)[4:] }},
		{"mixed", `--tombstone --parse %k\n`, `{ "id": %d }`, 3, 100, func(n int) string { return avroKey(byte(1+n%2), n) }},
		{"avro", `--tombstone --parse %k\n --key-schema latest`, `{"id":%d}`, 3, 100, func(n int) string { return avroKey(1, n) }},
	} {
		w.expect(fmt.Sprintf("topic create %s -p %d -c cleanup.policy=compact", c.topic, c.partitions), 0)
		var keys []string
		var input strings.Builder
		for n := range c.keys {
			keys = append(keys, c.key(n))
			fmt.Fprintf(&input, c.line+"\n", c.keys/2+1+n%(c.keys/2)) // each twice; the last was never stored
		}
		w.store(c.topic, uint32(c.partitions), keys...)
		w.expect("produce "+c.topic+" "+c.flags+" --file "+w.file(input.String()), 0,
			fmt.Sprintf("warning: nothing to erase: .* 1 key .*%d", c.keys), "!(?s)warning.*warning")
		w.assertLiveKeys(c.topic, keys[:c.keys/2+1]...)
	}
	// A text key would make the consumers' deserializer fail.
	w.expect(`consume long -f %K,`, 0, "^(8,\n?)+$")
}

func TestATombstoneErasesNoOtherKey(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, compacted("t", 1), compacted("copy", 3), compacted("avro", 1), compacted("long", 1),
		compacted("types", 1))
	w.registerKeySchemas("id", `"long"`, "customer", customerKey, "order", strings.Replace(customerKey, "Customer", "Order", 1))

	// The producer has switched from text keys to numbers, and has deleted and recreated another
	// key.
	w.store("t", 1, "42", longKey(42), "back")
	w.expect(`produce t --find-keys=false --tombstone --parse %k\n --file `+w.file("42\nback\n"), 0)
	w.store("t", 1, "back")
	all := " --input jsonl --file " + w.file(w.expect("consume t -o jsonl", 0))
	for _, flags := range []string{"", "", " --keep-partitions"} {
		w.expect("produce copy"+flags+all, 0)
		if got := slices.Compact(w.liveKeys("copy")); !slices.Equal(got, w.liveKeys("t")) {
			t.Errorf("the copy keeps %q", got)
		}
	}
	w.expect("produce t --input jsonl --file "+w.file(`{"key":42,"value":null} {"key":{"b64":"AAAAAAAAACo="},"value":1}`), 0)
	w.assertLiveKeys("t", longKey(42), "back")

	// These 8 bytes are both a number and an Avro key.
	both := avroKey(1, 10_000)
	number := binary.BigEndian.Uint64([]byte(both))
	w.store("avro", 1, both, avroKey(1, 1))
	w.store("long", 1, both, longKey(1))
	w.expect(fmt.Sprint("produce avro --tombstone -k ", number), 0, "nothing to erase")
	w.expect("produce long --tombstone -k 10000", 0, "nothing to erase")
	w.expect("produce avro --tombstone -k 10000", 0, "!warning")
	w.expect(fmt.Sprint("produce long --tombstone -k ", number), 0, "!warning")
	w.assertLiveKeys("avro", avroKey(1, 1))
	w.assertLiveKeys("long", longKey(1))

	w.store("types", 1, avroKey(2, 7), avroKey(3, 7))
	w.expect(`produce types --tombstone -k {"id":7}`, exit.PreconditionFailed, "different types")
	w.assertLiveKeys("types", avroKey(2, 7), avroKey(3, 7))
	w.expect(fmt.Sprintf("produce types --tombstone --key-enc hex -k %x", avroKey(2, 7)), 0, "!warning")
	w.assertLiveKeys("types", avroKey(3, 7))
}

func TestTombstoneFailsIfKeySearchIsIncomplete(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, compacted("t", 3), compacted("foreign", 1), karsttest.Setting("authorizer.class.name", "karst"),
		karsttest.Setting("allow.everyone.if.no.acl.found", "true"))
	w.store("foreign", 1, avroKey(99, 1))
	w.expect("produce foreign --tombstone -k 1", exit.PreconditionFailed, "could not be decoded", "--registry")

	w.store("t", 3, "k")
	w.expect("acl create --allow ANONYMOUS --op write --topic t --yes", 0)
	w.expect("produce t --tombstone -k k", exit.Denied, "may remain", "Read permission", "--find-keys=false")
	w.expect("produce t --tombstone -k k --find-keys=false", 0, "1 record")
}
