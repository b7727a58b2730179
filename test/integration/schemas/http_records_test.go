package schemas_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
)

// A cursor never skips records: deleted or lost records and a recreated topic return 410.
func TestHTTPRecords(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, withREST("log.cleaner.backoff.ms=20", "karst.memory.limit=1GiB"))
	for name, test := range map[string]func(httpClient){
		"bytes": everyByteSurvives, "keys": keysArePartitionedAsInJava, "refusals": rejectedRequestsWriteNothing,
		"partial": failuresAreReportedByRecord, "pages": pagesTakeTurnsAndHaveLimits, "positions": readsBeginAnywhere,
		"wait": pagesWait, "transactions": abortedRecordsAreSkipped, "compaction": compactedRecordsAreSkipped,
		"gone": cursorsNeverJump, "groups": groupsKeepCursors, "streams": streamsResume,
		"schemas": schemasEncodeAndValidate, "v2": proxyV2, "v2 schemas": proxyV2Schemas, "v3": proxyV3,
		"JSON Schema": jsonSchemaAsConfluent, "refused records": rejectedRecordsFailAlone,
	} {
		t.Run(name, func(t *testing.T) { test(s.with(t).httpClient()) })
	}
}

// stored reads the first n records of a topic with a Kafka client.
func (c httpClient) stored(topic string, n int) (records []*kgo.Record) {
	c.T.Helper()
	consumer, ctx := c.NewClient(kgo.ConsumeTopics(topic)), c.Ctx()
	for len(records) < n {
		records = append(records, consumer.PollFetches(ctx).Records()...)
		c.Must(ctx.Err())
	}
	return records
}

func (c httpClient) trim(topic string, partition int32, offset int64) {
	c.T.Helper()
	before := kadm.Offsets{}
	before.AddOffset(topic, partition, offset, -1)
	c.Eventually(func() error {
		done, err := c.Admin.DeleteRecords(c.Ctx(), before)
		if err != nil {
			return err
		}
		return done.Error()
	})
}

func everyByteSurvives(c httpClient) {
	path, copyPath := c.newTopic("bytes", 1), c.newTopic("bytes-copy", 1)
	var all []byte
	for b := range 256 {
		all = append(all, byte(b))
	}
	escaped := url.QueryEscape(string(all))
	c.expect("POST "+path+"?key="+escaped+"&header=h:"+escaped+"&header=h:", string(all), 200,
		`{"offsets":[{"partition":0,"offset":0}]}`)
	c.expect("POST "+path+"?key=", "", 200)
	c.expect("POST "+path, "{\"a\":\r\n1}", 200)
	c.withContentType(ndjson).expect("POST "+path, "\ufeff{\"key\":\"k\",\"value\":null}\r\n\r\n", 200)
	want := []kgo.Record{
		{Key: all, Value: all, Headers: []kgo.RecordHeader{{Key: "h", Value: all}, {Key: "h", Value: []byte{}}}},
		{Key: []byte{}, Value: []byte{}},
		{Value: []byte("{\"a\":\r\n1}")},
		{Key: []byte("k")},
	}
	for _, b := range all {
		c.expect("POST "+path, string([]byte{b}), 200)
		want = append(want, kgo.Record{Value: []byte{b}})
	}
	var page struct{ Records json.RawMessage }
	c.Must(json.Unmarshal([]byte(c.expect("GET "+path+"?max=1000", "", 200)), &page))
	c.withContentType(ndjson).expect("POST "+copyPath, string(page.Records), 200)
	for _, topic := range []string{"bytes", "bytes-copy"} {
		for i, r := range c.stored(topic, len(want)) {
			got := kgo.Record{Key: r.Key, Value: r.Value, Headers: append([]kgo.RecordHeader(nil), r.Headers...)}
			if !reflect.DeepEqual(got, want[i]) {
				c.T.Errorf("record %d of %s is %+v, want %+v", i, topic, got, want[i])
			}
		}
	}
}

func keysArePartitionedAsInJava(c httpClient) {
	path := c.newTopic("keys", 7)
	// The hashes are those of Java's murmur2.
	for key, hash := range map[string]int32{"21": -973932308, "foobar": -790332482, "abc": 479470107} {
		c.expect("POST "+path+"?key="+key, "v", 200, fmt.Sprintf(`"partition":%d,`, (hash&0x7fffffff)%7))
	}
	c.withContentType(ndjson).expect("POST "+path+"?partition=2&key=k&header=a:b",
		`{"value":1} {"partition":4,"key":"own","value":null}`, 200,
		`[{"partition":2,"offset":`, `},{"partition":4,"offset":`)
	c.expect("GET "+path+"?partitions=2,4", "", 200,
		`"key":"k","headers":[["a","b"]]`, `"key":"own","headers":[["a","b"]]`)
}

func rejectedRequestsWriteNothing(c httpClient) {
	path := c.newTopic("refusals", 2)
	for _, r := range []struct {
		call, body string
		status     int
		words      string
	}{
		{"POST " + path, "{\"value\":1}\n{\"value\":2}\n{\"value\":", 400, "line 3"},
		{"POST " + path, "{\"value\":1}\n{\"vlaue\":2}\n", 400, `line 2: unknown field \"vlaue\"`},
		{"POST " + path, "{\"value\":1}\n{\"partition\":2}\n", 404, "line 2: topic refusals only has partitions 0 to 1"},
		{"POST " + path, strings.Repeat("{}\n", 200_001), 413, "200000 records"},
		{"POST " + path + "?value_schema=", "{}", 400, "value_schema is empty"},
		{"POST " + path + "?valueschema=latest", "{}", 400, `unknown parameter \"valueschema\"`},
		{"POST " + path + "?key=a&key=b", "{}", 400, "key is specified more than once"},
		{"POST " + path + "?key=%zz", "{}", 400, "query"},
		{"POST " + path + "?header=a", "{}", 400, "NAME:VALUE"},
		{"POST " + path + "?partition=-1", "{}", 400, "partition"},
		{"POST " + path + "?value_schema=latest", "{}", 404, "refusals-value"},
		{"POST /v1/topics/absent/records", "{}", 404, `"error":"UNKNOWN_TOPIC_OR_PARTITION"`},
		{"GET /v1/topics/absent/records", "", 404, "absent"},
		{"GET /v1/topics/absent", "", 404, "absent"},
		{"GET /v1/topics?all", "", 400, "all"},
		{"GET " + path + "?max=0", "", 400, "max"},
		{"GET " + path + "?wait=5", "", 400, "unit"},
		{"GET " + path + "?wait=61s", "", 400, "60s"},
		{"GET " + path + "?start=soon", "", 400, "invalid position"},
		{"GET " + path + "?start=2:0", "", 404, "no partition 2"},
		{"GET " + path + "?start=1", "", 410, "OFFSET_OUT_OF_RANGE"},
		{"GET " + path + "?partitions=2", "", 404, "partition 2 does not exist"},
		{"GET " + path + "?isolation=none", "", 400, "read_committed"},
		{"GET " + path + "?decode=yes", "", 400, "true"},
		{"GET " + path + "?cursor=" + c.page(path).Cursor[:28], "", 400, "invalid cursor"},
		{"PUT /v1/groups/g/offsets", "cursor", 400, "the body must be"},
		{"PUT /v1/groups/g/offsets", `{"topic":"absent"}`, 404, "absent"},
		{"DELETE " + path, "", 405, "POST or GET"},
		{"GET /v1/", "", 404, "openapi.json"},
	} {
		c.withContentType(ndjson).expect(r.call, r.body, r.status, r.words)
	}
	c.withHeaders("Content-Encoding", "br").expect("POST "+path, "x", 415, "gzip")
	large := bytes.Repeat([]byte("x"), 8<<20+1)
	c.withHeaders("Expect", "100-continue").expect("POST "+path, string(large), 413, "8 MiB")
	chunked := c.open(c.Ctx(), "POST "+path, io.MultiReader(bytes.NewReader(large)))
	if chunked.Body.Close() != nil || chunked.StatusCode != 413 {
		c.T.Errorf("a large body without a length: %s", chunked.Status)
	}
	c.expect("GET /v1/topics/refusals", "", 200, `[{"partition":0,"start":0,"end":0},{"partition":1,"start":0,"end":0}]`)
	if list := c.expect("GET /v1/topics", "", 200, `"refusals"`); strings.Contains(list, "absent") {
		c.T.Errorf("a topic was created: %s", list)
	}
	c.expect("POST "+path+"?partition=0", "good", 200, `"offset":0`) // the rejected requests have left no gap
	c.expect("GET /v1/openapi.json", "", 200, `"openapi": "3.1.0"`)
}

func failuresAreReportedByRecord(c httpClient) {
	path := c.newTopic("partial", 2, "max.message.bytes=1000")
	line := func(partition, size int) string {
		return fmt.Sprintf(`{"partition":%d,"value":%q}`+"\n", partition, strings.Repeat("x", size))
	}
	c.withContentType(ndjson).expect("POST "+path, line(0, 600)+line(0, 2000)+line(1, 600)+line(0, 1)+line(1, 600), 413,
		`{"error":"MESSAGE_TOO_LARGE",`, `[{"partition":0,"offset":0},{"partition":0,"error":"MESSAGE_TOO_LARGE",`,
		`{"partition":1,"offset":0},{"partition":0,"error":"MESSAGE_TOO_LARGE","message":"not written, because an earlier`,
		`{"partition":1,"offset":1}]`)
	c.withContentType(ndjson).expect("POST "+path, line(0, 1)+line(1, 1), 200,
		`{"partition":0,"offset":1},{"partition":1,"offset":2}`)
}

func pagesTakeTurnsAndHaveLimits(c httpClient) {
	path := c.newTopic("pages", 3)
	var lines strings.Builder
	for i := range 900 {
		fmt.Fprintf(&lines, `{"partition":%d,"value":%d}`+"\n", i%3, i)
	}
	c.withContentType(ndjson).expect("POST "+path, lines.String(), 200)
	all, next := c.drain(path, ""), map[int32]int64{}
	for i, r := range all.Records {
		if r.Offset != next[r.Partition] || r.Partition != int32(i/100%3) {
			c.T.Fatalf("record %d is %d of partition %d", i, r.Offset, r.Partition)
		}
		next[r.Partition]++
	}
	if end := c.page(path + "?cursor=" + all.Cursor); len(all.Records) != 900 || end.Cursor != all.Cursor || end.More {
		c.T.Errorf("%d records, and then %+v", len(all.Records), end)
	}

	// Each control character takes six bytes of JSON, and the batch is compressed.
	path = c.newTopic("large", 1)
	producer := c.NewClient(kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	for _, size := range []int{900_000, 300_000, 300_000, 300_000} {
		c.Must(producer.ProduceSync(c.Ctx(), &kgo.Record{Topic: "large", Value: make([]byte, size)}).FirstErr())
	}
	var counts []int
	for page := (httpPage{More: true}); page.More; counts = append(counts, len(page.Records)) {
		page = c.page(path + "?cursor=" + page.Cursor)
	}
	if fmt.Sprint(counts) != "[1 2 1]" {
		c.T.Errorf("the pages have %v records", counts)
	}
}

func readsBeginAnywhere(c httpClient) {
	path := c.newTopic("positions", 2)
	c.withContentType(ndjson).expect("POST "+path, `{"partition":0,"value":"a","timestamp":"2020-01-01T00:00:00Z"}
		{"partition":0,"value":"b","timestamp":"2020-01-01T12:00:00Z"} {"partition":0,"value":"c"}
		{"partition":1,"value":"x"}`, 200)
	for query, want := range map[string]string{
		"": "a b c x", "start=end": "", "start=-1": "c x", "start=+1": "b c", "start=0:2": "c", "partitions=1": "x",
		"start=@2020-01-01T13:00:00+02:00": "b c x", "start=@-2h": "c x", "start=1&partitions=0": "b c",
	} {
		page := c.wantValues(c.page(path+"?"+query), want)
		c.wantValues(c.page(path+"?cursor="+page.Cursor), "") // it remembers the partitions
	}
}

func pagesWait(c httpClient) {
	path := c.newTopic("wait", 2)
	empty := c.wantValues(c.page(path+"?wait=20ms"), "")
	done := make(chan error, 1)
	go func() {
		for c.Metric(c.via, "karst_http_readers", "") == 0 && c.T.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		done <- c.Client.ProduceSync(c.T.Context(), &kgo.Record{Topic: "wait", Partition: 1, Value: []byte("now")}).FirstErr()
	}()
	c.wantValues(c.page(path+"?wait=60s&cursor="+empty.Cursor), "now")
	c.Must(<-done)
}

func abortedRecordsAreSkipped(c httpClient) {
	path := c.newTopic("txn", 1)
	producer := c.NewClient(kgo.TransactionalID("http"))
	write := func(values ...string) {
		c.Must(producer.BeginTransaction())
		for _, v := range values {
			c.Must(producer.ProduceSync(c.Ctx(), &kgo.Record{Topic: "txn", Value: []byte(v)}).FirstErr())
			c.expect("POST "+path, strings.ToUpper(v), 200)
		}
	}
	stream := c.events(path)
	write("a", "b")
	before := c.wantValues(c.page(path), "")
	c.wantValues(c.drain(path, "isolation=read_uncommitted"), "a A b B")
	c.Must(producer.EndTransaction(c.Ctx(), kgo.TryAbort))
	write("c")
	c.Must(producer.EndTransaction(c.Ctx(), kgo.TryCommit))
	write("d")
	c.Must(producer.EndTransaction(c.Ctx(), kgo.TryAbort))
	for _, value := range []string{"A", "B", "c", "C", "D"} {
		stream.expect("", `"value":"`+value+`"`)
	}
	c.wantValues(c.drain(path, "cursor="+before.Cursor+"&max=1000"), "A B c C D")
	all := c.wantValues(c.drain(path, "max=1"), "A B c C D") // each page begins inside a transaction
	c.expect("PUT /v1/groups/txn/offsets", fmt.Sprintf(`{"topic":"txn","cursor":%q}`, all.Cursor), 200, `"offset":11`)
}

func compactedRecordsAreSkipped(c httpClient) {
	path := c.newTopic("table", 1, "cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")
	c.withContentType(ndjson).expect("POST "+path+"?key=a", `{"value":1} {"value":2} {"value":3,"key":"b"} {"value":4}`, 200)
	first := c.wantValues(c.page(path+"?max=1"), "1")
	c.AlterConfigs("table", "segment.ms=1")
	c.withContentType(ndjson).expect("POST "+path, `{"key":"a","value":5} {"value":"no key"}`, 422, "INVALID_RECORD",
		`[{"partition":0,"error":"INVALID_RECORD","message":"not written, because another record`)
	c.Eventually(func() error {
		c.expect("POST "+path+"?key=roll", "r", 200)
		got := c.drain(path, "max=1000&cursor="+first.Cursor).values()
		return testkit.ErrorUnless(strings.HasPrefix(got, "3 4 r"), "read %s", got)
	})
}

func cursorsNeverJump(c httpClient) {
	path := c.newTopic("gone", 2)
	c.withContentType(ndjson).expect("POST "+path+"?partition=0", `{"value":"a"} {"value":"b"} {"value":"c"}`, 200)
	c.expect("POST "+path+"?partition=1", "x", 200)
	one, two := c.wantValues(c.page(path+"?max=1"), "a"), c.wantValues(c.page(path+"?max=2"), "a b")
	c.trim("gone", 0, 2)
	c.expect("GET "+path+"?cursor="+one.Cursor, "", 410, "OFFSET_OUT_OF_RANGE", "partition 0", "offset 1")
	c.withHeaders("Accept", "text/event-stream", "Last-Event-ID", one.Cursor).expect("GET "+path, "", 410)
	c.wantValues(c.page(path+"?cursor="+two.Cursor), "x c")
	stream := c.events(path)
	_, err := c.Admin.DeleteTopic(c.Ctx(), "gone")
	c.Must(err)
	stream.expect("error", "UNKNOWN_TOPIC_OR_PARTITION")
	c.newTopic("gone", 2)
	c.expect("POST "+path+"?partition=0", "new", 200, `"offset":0`)
	c.expect("GET "+path+"?cursor="+two.Cursor, "", 410, "recreated")
	c.expect("PUT /v1/groups/g/offsets", fmt.Sprintf(`{"topic":"gone","cursor":%q}`, two.Cursor), 410)
}

func groupsKeepCursors(c httpClient) {
	path := c.newTopic("groups", 1)
	c.withContentType(ndjson).expect("POST "+path, `{"value":"a"} {"value":"b"}`, 200)
	const group = "../a b"
	read, commit := path+"?group="+url.QueryEscape(group), "PUT /v1/groups/"+url.PathEscape(group)+"/offsets"
	c.wantValues(c.page(read+"&start=end"), "")
	body := fmt.Sprintf(`{"topic":"groups","cursor":%q}`, c.wantValues(c.page(read+"&max=1"), "a").Cursor)
	c.expect(commit, body, 200, `{"offsets":[{"partition":0,"offset":1}]}`)
	c.wantValues(c.page(read+"&start=end"), "b")
	member := c.NewClient(kgo.ConsumerGroup(group), kgo.ConsumeTopics("groups"), kgo.DisableAutoCommit())
	if got := member.PollFetches(c.Ctx()).Records(); len(got) != 1 || got[0].Offset != 1 {
		c.T.Errorf("a member reads %v", got)
	}
	c.expect(commit, body, 409, "NON_EMPTY_GROUP", "has active members")

	_, err := c.Admin.UpdatePartitions(c.Ctx(), 2, "groups")
	c.Must(err)
	c.expectSoon("POST "+path+"?partition=1", "in the new partition", 200)
	stream := c.events(read + "&partitions=1")
	defer stream.close()
	c.expect("POST "+path+"?partition=1", "later", 200)
	stream.expect("", "in the new partition")
}

func streamsResume(c httpClient) {
	path := c.newTopic("streams", 1)
	c.expect("POST "+path, "old", 200)
	stream := c.events(path)
	stream.close() // before any record
	c.expect("POST "+path, "line\nbreak", 200)
	stream = c.withHeaders("Last-Event-ID", stream.id).events(path + "?start=start")
	stream.expect("", `"value":"line\nbreak"`)
	_, err := c.Admin.UpdatePartitions(c.Ctx(), 2, "streams")
	c.Must(err)
	c.expectSoon("POST "+path+"?partition=1", "added", 200)
	stream.expect("", `"value":"added"`)
	c.wantValues(c.page(path+"?cursor="+stream.id), "")
	stream.close()
	c.withHeaders("Accept", "text/event-stream").expect("GET "+path+"?max=1", "", 400, "only to paged reads")
}

func schemasEncodeAndValidate(c httpClient) {
	path := c.newTopic("typed", 1, "confluent.value.schema.validation=true")
	id := c.register("typed-value", "", avroRecord("Typed"))
	c.register("typed-key", "", `"string"`)
	c.expect("POST "+path+"?value_schema=latest&key_schema=1&key=k", `{"f":"one"}`, 200)
	c.withContentType(ndjson).expect("POST "+path+"?value_schema=latest", `{"value":{"f":"two"}}`+"\n"+`{"value":{"f":2}}`, 400,
		`line 2: value: field \"f\"`)
	c.expect("POST "+path, `{"f":"raw"}`, 422, "INVALID_RECORD")
	if r := c.stored("typed", 1)[0]; string(r.Value) != "\x00\x00\x00\x00"+string(rune(id))+"\x06one" {
		c.T.Errorf("stored %q", r.Value)
	}
	c.expect("GET "+path+"?decode=true", "", 200, `"key":"k"`,
		fmt.Sprintf(`"value":{"f":"one"},"value_schema_id":%d}]`, id))
	c.events(path+"?decode=true&start=0").expect("", `"value":{"f":"one"}`)
}

func TestHTTPContinuesWhenABrokerStops(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3, withREST())
	c, last := s.httpClient(), s.at(2).httpClient()
	path := c.newTopic("t", 3)
	all := func(value string) string {
		return fmt.Sprintf(`{"partition":0,"value":%q} {"partition":1,"value":%[1]q} {"partition":2,"value":%[1]q}`, value)
	}
	staying, leaving := c.events(path), last.events(path)
	last.withContentType(ndjson).expect("POST "+path, all("a"), 200)
	for range 3 {
		staying.expect("", `"value":"a"`)
		leaving.expect("", `"value":"a"`)
	}
	s.Brokers[2].Stop() // it does not wait for the stream
	leaving.expect("closed", "")
	c.withContentType(ndjson).expect("POST "+path, all("b"), 200)
	for range 3 {
		staying.expect("", `"value":"b"`)
	}
	// One partition forgets the epoch of the record before the cursor.
	for partition := range int32(3) {
		s.httpClient().trim("t", partition, 1)
	}
	c.wantValues(s.at(1).httpClient().drain(path, "max=1000&cursor="+leaving.id), "b b b")
}

func TestHTTPReadsTieredRecords(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, withREST("karst.store=file://"+t.TempDir(), "remote.log.manager.task.interval.ms=50",
		"log.retention.check.interval.ms=50")).httpClient()
	path := c.newTopic("tiered", 1, "remote.storage.enable=true", "local.retention.ms=1", "segment.ms=1")
	c.withContentType(ndjson).expect("POST "+path, `{"value":"a"} {"value":"b"} {"value":"c"}`, 200)
	first := c.wantValues(c.page(path+"?max=1"), "a")
	c.Eventually(func() error {
		c.expect("POST "+path, "roll", 200)
		local, err := c.Admin.ListLocalLogStartOffsets(c.Ctx(), "tiered")
		start, _ := local.Lookup("tiered", 0)
		return testkit.ErrorUnless(err == nil && start.Offset > 3, "the local log starts at %d: %v", start.Offset, err)
	})
	page := httpPage{More: true}
	for len(page.Records) == 0 && page.More { // it is empty only if the store takes five seconds
		page = c.page(path + "?max=2&cursor=" + first.Cursor)
	}
	c.wantValues(page, "b c")
	c.events(path+"?start=start").expect("", `"value":"a"`)
}
