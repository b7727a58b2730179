package main

import (
	"fmt"
	"hash/crc32"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/karsttest"
)

func TestRecordsAreEncodedAndDecodedByTheirSchemas(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, withFastGroups(
		karsttest.Setting("karst.console", "true"),
		karsttest.Setting("karst.http.addr", "127.0.0.1:0"), karsttest.Setting("num.partitions", "1"))...)
	w, url := newHarness(t, b.Bootstrap()[0]), "http://"+b.Broker().HTTPAddr()+"/registry"
	register := func(subject, schemaType, text string) {
		v := state.Version{Subject: subject, Type: schema.Type(schemaType), Text: text}
		w.waitUntil("the registry takes "+subject, func() bool {
			_, err := schemaops.NewHTTP(url, http.DefaultClient).Register(t.Context(), v, false)
			return err == nil
		})
	}
	for _, x := range recordtest.SchemaExamples() {
		topic, quoted := x.Type, regexp.QuoteMeta(x.JSON)
		register(topic+"-value", x.Type, x.Schema)
		register(topic+"-key", "AVRO", `"string"`)
		produce := fmt.Sprintf("produce %s -k customer-17 --key-schema 1 --value-schema latest --message=%s --file ",
			topic, x.Message)
		w.expect(produce+w.file("\ufeff"+x.JSON+"\r\n\r\n"+`{"id":true}`), exit.Usage, "1 record,", `line 3: value: .*\bid\b`)

		if raw := w.expect("consume "+topic, 0); raw[0] != 0 {
			t.Errorf("a pipe got %q", raw)
		}
		s, out, _ := clitest.NewSession("", nil)
		s.OutTTY = true
		if s.ReportError(run(t.Context(), s, w.argv("consume "+topic))) != 0 || out.String() != x.JSON+"\n" {
			t.Errorf("a terminal got %q", out)
		}
		for _, flags := range []string{
			`--decode --grep "status":"REF`, "--registry " + url, "--decode --key customer-17 --where id=9007199254740993",
			"--decode --text refunded -g " + topic,
		} {
			w.expect("consume "+topic+" "+flags, 0, "^"+quoted+"\n$")
		}
		w.expect("consume "+topic+" --decode --where id=9007199254740992", 0, "^$")

		lines := w.expect("consume "+topic+" --decode -o jsonl", 0, `"key":"customer-17","key_schema_id":\d.*"value":`+quoted)
		w.expect("produce "+topic+" --input jsonl --file "+w.file(lines), 0)
		if got := readAll(t, w.addr, topic, 2)[0]; recordtest.DiffRecords(got[0], got[1]) != "" {
			t.Errorf("%s was read back as %q, want %q", lines, got[1].Value, got[0].Value)
		}
	}
	w.expect("produce AVRO --input jsonl --value-schema 1 --file "+w.file("\n"+`{"value":{"id":1}}`),
		exit.Usage, "line 2 .*status")
	w.expect("produce AVRO --input csv --value-schema 1 --file "+w.file("value\n{}"), exit.Usage, "line 2: value")
	w.expect("produce AVRO --value-schema 9", exit.NotFound, "value schema")
	w.expect("produce AVRO --value-schema=", exit.Usage, "is empty")
	w.expect("produce AVRO --key-schema 1 --value-schema 1 -k k --tombstone", 0)
	w.expect("consume AVRO --decode --key k -o jsonl", 0, `"value":null}`)

	w.fill("JSON", "\x00\x00\x00\x00\x63unknown", 1)
	w.expect("consume JSON --decode -s 2", 0, "unknown\n", "JSON-0@2: cannot decode the value, so it is printed raw: schema id 99")
	w.expect("consume JSON --where a=1", 0, `may have missed matches, because 1 record could not be decoded`)
}

func TestAKeyIsReadFromItsPartition(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("java", 6), karsttest.Topic("rdkafka", 6), karsttest.Topic("grown", 2))
	write := func(topic string, hash kgo.PartitionerHasher, partitions int) []*kgo.Record {
		var records []*kgo.Record
		for i := range 600 {
			r := &kgo.Record{Topic: topic, Key: fmt.Append(nil, "customer-", i), Value: []byte("right")}
			r.Partition = int32(kgo.StickyKeyPartitioner(hash).ForTopic(topic).Partition(r, partitions))
			records = append(records, r)
		}
		w.check(w.client().ProduceSync(t.Context(), records...).FirstErr())
		return records
	}
	crc := func(key []byte, n int) int { return int(crc32.ChecksumIEEE(key) % uint32(n)) }
	for topic, hash := range map[string]kgo.PartitionerHasher{"java": nil, "rdkafka": crc} {
		own := write(topic, hash, 6)[17].Partition
		// These records are in the middle of other partitions, where sampling does not find them.
		w.expect(fmt.Sprintf("produce %s -k customer-17 -p %d --file %s", topic, (own+1)%6, w.file("stray")), 0)
		for p := range 6 {
			w.expect(fmt.Sprintf("produce %s -k lost-%d -p 0 --file %s", topic, p, w.file("found")), 0)
		}
		write(topic, hash, 6)
		w.expect("consume "+topic+" --key customer-17", 0, "^right\nright\nstray\n",
			fmt.Sprintf("partition %d of 6 first", own))
		for _, flags := range []string{"--tail 5", "-s start --follow -n 3"} {
			w.expect("consume "+topic+" --key customer-17 "+flags, 0, "stray")
		}
		w.expect("consume "+topic+" --key customer-17 -p all", 0, "stray", "!first")
		var notes []string
		for p, limit := range []string{"", " -n 1", " --tail 5", "", " -n 1", " --tail 5"} {
			stdout, stderr, _ := execute(t, "", w.argv(fmt.Sprintf("consume %s --key lost-%d%s", topic, p, limit))...)
			notes = append(notes, stderr)
			if stdout != "found\n" {
				t.Errorf("%s: lost-%d: %q, %s", topic, p, stdout, stderr)
			}
		}
		if !slices.ContainsFunc(notes, func(s string) bool { return strings.Contains(s, "reading the other partitions") }) {
			t.Errorf("no key was out of its place: %q", notes)
		}
	}
	write("grown", nil, 2)
	w.expect("topic add-partitions grown --to 7", 0)
	write("grown", nil, 7)
	for i := range 4 {
		w.expect(fmt.Sprint("consume grown --key customer-", i), 0, "^right\nright\n", "!first")
	}
}
