package console_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/karsttest"
)

// showsRecords checks one response. A text that begins with ! must be absent.
func (u user) showsRecords(path string, texts ...string) {
	u.t.Helper()
	status, body := u.send(path, "")
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); status != http.StatusOK || strings.Contains(body, text) == absent {
			_, body, _ = strings.Cut(body, "<main")
			u.t.Fatalf("%s: status %d; %q absent: %v\n%s", path, status, text, !absent, body)
		}
	}
}

// values follows "continue" to the end.
func (u user) values(path string) (values []string) {
	u.t.Helper()
	for next := path + "&format=json"; next != ""; {
		var page struct {
			Messages []struct{ Value string }
			Continue string
		}
		if err := json.Unmarshal([]byte(u.await(200, next, "")), &page); err != nil {
			u.t.Fatal(err)
		}
		for _, m := range page.Messages {
			values = append(values, m.Value)
		}
		next = page.Continue
	}
	return values
}

func TestRecordsAreFoundByKeyTextAndField(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 6), karsttest.Topic("copy", 1))...)
	u, java := newUser(t, b), kgo.StickyKeyPartitioner(nil).ForTopic("t")
	var records []*kgo.Record
	add := func(key, value string, shift int) *kgo.Record {
		r := &kgo.Record{Topic: "t", Key: []byte(key), Value: []byte(value)}
		r.Partition = int32(java.Partition(r, 6)+shift) % 6
		records = append(records, r)
		return r
	}
	var lost *kgo.Record
	for i := range 1200 {
		add(fmt.Sprint("customer-", i%400), fmt.Sprintf(`{"n":%d,"status":"PAID","items":[{"sku":"s%d"}]}`, i, i), 0)
		if i == 600 { // where no sample sees them
			add("customer-17", "stray", 1)
			add("busy", "stray", 1)
			lost = add("lost", "\xff\x00", 1)
			lost.Headers = []kgo.RecordHeader{{Key: "h", Value: []byte{0xfe}}, {Key: "h"}}
		}
		if i%10 == 0 {
			add("busy", "b", 0)
		}
	}
	if err := connect(t, b.Bootstrap()).ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	for query, want := range map[string]int{
		"key=customer-17": 4, "key=customer-17&partition=all": 4, "key=customer-17&from=oldest": 4, "key=customer": 0,
		"key=lost": 1, "key=busy": 121, "text=paid": 1200, `text=[{"sku":"S17"`: 1, "filter=customer-17$": 4,
		"where=n>=1190+and+status=PAID": 10, "where=items.sku=s417&key=customer-17": 1,
		"key=customer-17&invert=1": 1319, "where=status=PAID&invert=1": 123,
	} {
		if got := u.values(messages + "&" + query); len(got) != want {
			t.Errorf("%s finds %d records, want %d", query, len(got), want)
		}
	}
	u.showsRecords(messages+"&key=customer-17&columns=n", "of 6 first", `data-label="n"`,
		"--key customer-17 t")
	u.showsRecords(messages+"&key=nobody", "Searched 1,323 of 1,323 offsets. Matching records: 0.")
	u.showsRecords(messages+"&where=state=PAID", "has the field state")
	u.showsRecords(messages+"&text=paid", "<mark>PAID</mark>")
	u.showsRecords(messages+"&text=paid&invert=1", "--text paid --invert t", `name="invert" value="1" checked`)
	for _, bad := range []string{"where=n", "invert=1", "columns=a..b", "text=" + strings.Repeat("a", 1001)} {
		u.await(400, messages+"&"+bad, `name="where"`)
	}

	record := fmt.Sprintf("/topic/record?name=t&partition=%d&offset=%d", lost.Partition, lost.Offset)
	u.post(404, record, "do=Resend&topic=none")
	u.post(200, record, "do=Resend&topic=t")
	u.post(200, record, "do=Resend&topic=copy")
	const exact = `,lost,ff00,"[[""h"",{""b64"":""/g==""}],[""h"",null]]",hex`
	u.showsRecords("/topic/messages?name=copy&format=csv", exact)
	body := u.await(200, fmt.Sprint(messages, "&format=csv&partition=", lost.Partition, "&key=lost"), "")
	if strings.Count(body, exact) != 2 {
		t.Errorf("not twice in its partition:\n%s", body)
	}
}

func TestAbortedRecordsAreMarked(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u, client := newUser(t, b), connect(t, b.Bootstrap(), kgo.TransactionalID("x"))
	for _, value := range []string{"abort", "commit", "open"} {
		err := client.BeginTransaction()
		if err == nil {
			err = client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte(value)}).FirstErr()
		}
		if err == nil && value != "open" {
			err = client.EndTransaction(t.Context(), value == "commit")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	u.showsRecords(messages+"&isolation=uncommitted&format=csv",
		",abort,[],utf-8,aborted,", ",commit,[],utf-8,,", ",open,[],utf-8,pending,")
	u.showsRecords(messages+"&format=csv", ",commit,", "!,abort,", "!,open,")
	u.showsRecords(messages+"&format=json", `"commit"`, `!"abort"`, `!"open"`, `"incomplete":true`)
	u.showsRecords(messages+"&isolation=committed&format=csv", ",commit,", "!,abort,", "!,open,")
	u.showsRecords(messages, `class="pill bad">aborted<`, "!--isolation")
	u.showsRecords("/topic/record?name=t&partition=0&offset=0", "belongs to an aborted transaction",
		"--isolation read_uncommitted")
}

func TestNextPageReportsMissingRecords(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u, client := newUser(t, b), connect(t, b.Bootstrap())
	for range 9 {
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	var before kadm.Offsets
	before.AddOffset("t", 0, 5, -1)
	if _, err := kadm.NewClient(client).DeleteRecords(t.Context(), before); err != nil {
		t.Fatal(err)
	}
	const next = messages + "&format=json&from=oldest&cursor="
	u.showsRecords(next+"0.5.9", "!incomplete")
	u.showsRecords(next+"0.2.9", `"incomplete"`, "offsets 2 to 4 of partition 0 were deleted")
	u.showsRecords(next+"0.2.4", `"incomplete"`, "offsets 2 to 3 of partition 0 were deleted")
	if body := u.await(400, next+"0.20.30", "Start again from the first page"); strings.Contains(body, "cursor=") {
		t.Errorf("a cursor beyond the log's end is continued: %s", body)
	}
}

func TestNextPageRejectsARecreatedTopic(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u, admin := newUser(t, b), kadm.NewClient(connect(t, b.Bootstrap()))
	fill := func() {
		records := make([]*kgo.Record, page.RowsPerPage+1)
		for i := range records {
			records[i] = &kgo.Record{Topic: "t"}
		}
		if err := connect(t, b.Bootstrap()).ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	fill()
	var first struct{ Continue string }
	if err := json.Unmarshal([]byte(u.await(200, messages+"&format=json", `"continue"`)), &first); err != nil {
		t.Fatal(err)
	}
	u.showsRecords(first.Continue, "!incomplete")
	if _, err := admin.DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, "t"); err != nil {
		t.Fatal(err)
	}
	fill()
	u.await(400, first.Continue, "was recreated")
}

func registerSchema(t *testing.T, u user, subject string, x recordtest.SchemaExample) (id int32) {
	v := state.Version{Subject: subject, Type: schema.Type(x.Type), Text: x.Schema}
	retry(t, func() error {
		registered, err := schemaops.NewHTTP(u.base+"/registry", http.DefaultClient).Register(t.Context(), v, false)
		id = registered.ID
		return err
	})
	return id
}

func TestTheConsoleFindsEscapedTextAndComparesTimes(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u := newUser(t, b)
	b.Produce(t, "t", kgo.StringRecord(`{"id":"INV\/78","at":"2020-01-01T00:00:00Z"}`), kgo.StringRecord(`{"at":1}`))
	u.await(200, messages+"&text=inv/78", `<mark>INV\/78</mark>`)
	u.showsRecords(messages+"&filter=INV/78", "Matching records: 1.")
	u.showsRecords(messages+"&where=at<-2h&format=json", "Matching records: 1.", `"incomplete":true`, "cannot be compared")
}

func TestTheConsoleEncodesAndDecodesBySchemas(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u := newUser(t, b)
	registerSchema(t, u, "t-key", recordtest.SchemaExample{Schema: `"string"`})
	tail, err := u.client.Get(u.base + "/topic/tail?name=t&where=status=REFUNDED")
	if err != nil {
		t.Fatal(err)
	}
	defer tail.Body.Close()
	events := bufio.NewScanner(tail.Body)
	events.Scan() // from now on it sees new records
	for i, x := range recordtest.SchemaExamples() {
		id := registerSchema(t, u, x.Type, x)
		form := fmt.Sprintf("do=Produce&key=%s&key_schema=latest&value_schema=id:%d&message=%s&value=", x.Type, id, x.Message)
		status, body := u.send(messages, u.signed(form+`{"id":true}`))
		if status != 400 || !strings.Contains(body, "value: ") {
			t.Errorf("%s: a wrong id gets %d %s", x.Type, status, body)
		}
		u.post(200, messages, form+url.QueryEscape(x.JSON))
		named := fmt.Sprintf(">schema id %d<", id)
		u.showsRecords(messages+"&where=id=9007199254740993&key="+x.Type, "Matching records: 1.",
			named, "9007199254740993",
			fmt.Sprintf(`name="value_schema" value="id:%d"`, id))
		u.showsRecords(fmt.Sprint("/topic/record?name=t&partition=0&offset=", i), named)
		u.showsRecords(fmt.Sprint("/topic/record?name=t&partition=0&as=hex&offset=", i), "00000000  00 00 00 00", "!"+named)
		for events.Scan() && !strings.Contains(events.Text(), fmt.Sprint("schema id ", id)) {
		}
		if !strings.Contains(events.Text(), "9007199254740993") {
			t.Fatalf("%s: the tail ended with %s", x.Type, events.Text())
		}
	}
	u.showsRecords(messages+"&format=json", `"value_decoded":"{\"id\":9007199254740993,`, `"value":"0000000002`)
	u.post(200, messages, "do=Produce&kind=hex&value=00000000630102030405")
	u.showsRecords(messages, "Not decoded: schema id 99", "00 00 00 00 63")
	u.showsRecords(messages+"&where=a=1&format=json", `"incomplete":true`, "because 1 record could not be decoded")
}

func TestTheConsoleDecodesProtobufWithoutASchemaID(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u := newUser(t, b)
	registerSchema(t, u, "money", recordtest.SchemaExample{Type: "PROTOBUF", Schema: recordtest.MoneyProto})
	orders := state.Version{
		Subject: "my orders",
		Type:    schema.Protobuf, Text: recordtest.OrderProto,
		References: []schema.Reference{{Name: "shop/money.proto", Subject: "money", Version: 1}},
	}
	if _, err := schemaops.NewHTTP(u.base+"/registry", http.DefaultClient).Register(t.Context(), orders, false); err != nil {
		t.Fatal(err)
	}
	b.Produce(t, "t", kgo.StringRecord("not Protobuf"), kgo.StringRecord(recordtest.OrderProtoBytes))

	u.await(200, messages, `<option value="my orders">`)
	u.showsRecords(messages, "0a 07 0a 01 41", "!cents")
	u.await(400, messages+"&proto_subject=my+orders", `<option value="shop.Order.Line">`)
	u.await(400, messages+"&proto_message=Order", "also enter a Protobuf subject")
	u.await(404, messages+"&proto_subject=missing", "Protobuf subject: ")

	const choice = "&proto_subject=my+orders&proto_message=Order"
	u.showsRecords(messages+choice, "Protobuf shop.Order", "1970-01-01T00:01:00Z", "not Protobuf",
		"Not decoded: not a valid shop.Order message", `!name="value_schema" value="id:`,
		"offset=1&proto_message=Order&proto_subject=my+orders", "--proto-subject 'my orders' --message Order")
	u.showsRecords(messages+choice+"&where=lines.price.cents=7&format=json", "Matching records: 1.",
		`"value_decoded":"{\"lines\":`)
	u.showsRecords("/topic/record?name=t&partition=0&offset=1"+choice, "1970-01-01T00:01:00Z")

	const keys = "&key_proto_subject=my+orders&key_proto_message=Money" // of an imported file
	u.showsRecords(messages+choice+keys, `name="value_subject" value="my orders"`, `name="key_message" value="Money"`)
	const form = `do=Produce&value_subject=my orders&message=Order&key_subject=my orders&key_message=Money&key={"cents":7}`
	u.expectResult(200, messages+choice+keys, form+"&value="+recordtest.OrderJSON, "Wrote the record", "Protobuf shop.Money")
	if r := b.WaitForRecords(t, "t", 3)[2]; string(r.Key) != "\x08\x07" || string(r.Value) != recordtest.OrderProtoBytes {
		t.Errorf("the record has the key %q and the value %q", r.Key, r.Value)
	}
	u.showsRecords(messages+keys+`&key={"cents":7}`, "Matching records: 1.", "--key-proto-subject 'my orders'")
}

func TestResendRequiresReadAndWritePermissions(t *testing.T) {
	c := startAuthFixture(t)
	ops, reader, writer := c.browser(c.ca.Issue("ops")), c.browser(c.ca.Issue("reader")), c.browser(c.ca.Issue("writer"))
	ops.post(200, messages, "do=Produce&value=secret")
	ops.post(200, "/acls", "do=Add ACL&type=TOPIC&resource=t&principal=User:reader&operation=READ")
	ops.post(200, "/acls", "do=Add ACL&type=TOPIC&resource=t&principal=User:writer&operation=WRITE")
	const record = "/topic/record?name=t&partition=0&offset=0"
	reader.await(200, record, "secret")
	reader.post(403, record, "do=Resend&topic=t")
	reader.post(403, record, "do=Resend&topic=hidden") // not 404
	writer.post(403, record, "do=Resend&topic=t")
	if got := ops.values(messages); len(got) != 1 {
		t.Errorf("the topic has %q", got)
	}
}
