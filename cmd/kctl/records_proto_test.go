package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
	"github.com/karstlog/karst/karsttest"
)

func TestProtobufWithoutASchemaIDIsDecoded(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1), karsttest.Topic("lines", 1), karsttest.Topic("copy", 1))
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		w.check(os.MkdirAll(filepath.Dir(path), 0o700))
		w.check(os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	windows := func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") }
	order, money := write("tree/shop/order.proto", recordtest.OrderProto), write("tree/shop/money.proto", recordtest.MoneyProto)
	write("windows/shop/money.proto", windows(recordtest.MoneyProto))
	alone := write("alone/order.proto", recordtest.OrderProto)
	w.waitUntil("the registry accepts schemas", func() bool {
		_, _, status := execute(t, "", w.argv("schema register money -f "+money)...)
		return status == 0
	})
	w.expect("schema register orders -f "+order+" --reference shop/money.proto=money", 0)
	w.expect("schema register t-value -f "+money, 0)
	w.expect("schema register avro --type avro -f "+w.file(`"string"`), 0)

	w.fill("t", recordtest.OrderProtoBytes, 1)
	w.fill("t", "not Protobuf", 1)
	w.check(w.cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte{}}, &kgo.Record{Topic: "t"}).FirstErr())
	w.expect("produce t --value-schema latest --file "+w.file(`{"cents":3}`), 0)
	w.fill("t", "\x00\x00\x00\x00\x00\x00\x00\x01", 1) // otherwise shown as a number
	want := recordtest.OrderJSON + "\nnot Protobuf\n" + `{"lines":[]}` + "\n\n" + `{"cents":3}` + "\n\x00\x00\x00\x00\x00\x00\x00\x01\n"
	for _, source := range []string{
		"--proto-subject orders", "--proto-file " + order,
		"--proto-file " + write("windows/order.proto", windows(recordtest.OrderProto)),
		"--proto-file " + alone + " --proto-path " + filepath.Join(dir, "tree"),
	} {
		consume := "consume t --message shop.Order " + source
		const warning = "t-0@1: cannot decode the value, so it is printed raw: not a valid shop.Order message"
		if got := w.expect(consume, 0, warning); got != want {
			t.Errorf("%s printed %q, want %q", consume, got, want)
		}
		w.expect(consume+" --where lines.price.cents=7", 0, "^"+regexp.QuoteMeta(recordtest.OrderJSON)+"\n[^{]*$",
			`because 2 records could not be decoded`)
	}
	w.expect("consume t --decode -n 1", 0, "^"+recordtest.OrderProtoBytes+"\n$") // nothing is guessed
	w.fill("lines", recordtest.OrderLineProtoBytes, 1)
	w.expect("consume lines -g g --proto-subject orders --message Order.Line", 0, regexp.QuoteMeta(recordtest.OrderLineJSON))

	first := "consume t -n 1 -o jsonl --proto-subject orders --message Order --where lines.sku=A"
	decoded := w.expect(first, 0, `"value_unframed":true,"value_message":"shop.Order"`, "!schema_id")
	w.expect("produce copy --input jsonl --file "+w.file(decoded), exit.Usage, "--decode=false")
	w.expect("produce copy --input jsonl --file "+w.file(w.expect(first+" --decode=false", 0)), 0)
	w.expect("consume copy", 0, "^"+recordtest.OrderProtoBytes+"\n$")

	cycle := write("cycle.proto", `import "cycle.proto"; message M {}`)
	write("bad/shop/money.proto", "\nmessage {")
	for flags, cause := range map[string]string{
		"--proto-subject orders":                       "must specify one; available messages: shop.Other, shop.Order, shop.Order.Line",
		"--proto-subject orders --message Line":        `--message: the schema has no message "Line"`,
		"--proto-subject avro":                         "is AVRO, not PROTOBUF",
		"--message Order":                              "requires --proto-subject or --proto-file",
		"--proto-subject orders --proto-path .":        "requires --proto-file",
		"--proto-subject orders --proto-file " + order: "not both",
		"--proto-file " + order + "x":                  "no such file",
		"--proto-file " + alone:                        `cannot find the import "shop/money.proto"; use --proto-path`,
		"--proto-file " + cycle:                        "imports itself",

		"--proto-file " + order + " --proto-path " + order:                "is not a directory",
		"--proto-file " + write("bad/order.proto", recordtest.OrderProto): "money.proto: line 2, column 9",
	} {
		w.expect("consume t "+flags, exit.Usage, regexp.QuoteMeta(cause))
	}
	w.expect("consume t --proto-subject missing", exit.NotFound, "--proto-subject: .*missing")
	w.expect("consume t -s 2 -n 1 --proto-file "+money, 0, `^{"cents":0}`) // its only message
}

// The bytes are those of Python's protobuf library.
func TestPlainProtobufWithImportsExtensionsAndKeys(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("t", 1, "cleanup.policy", "compact"), karsttest.Topic("copy", 1))
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name+".proto")
		w.check(os.WriteFile(path, []byte(`syntax = "proto2"; package `+name+"; "+text), 0o600))
		return " --proto-file " + path
	}
	feed := file("feed", `message Trip { optional string id = 1; extensions 1000 to 1999; }
		message Key { oneof who { string email = 1; int64 user = 2; } optional string tenant = 3; }`)
	nyc := file("nyc", `import "feed.proto"; extend feed.Trip { optional string train = 1001; }`)
	bus := file("bus", `import "feed.proto"; extend feed.Trip { optional int32 seats = 1002; }`)
	const key, keyJSON, trip = "10071a026575", `{"user":"7","tenant":"eu"}`, "0a0161ca3e0151d03e07"
	w.expect("produce t --key-enc hex --value-enc hex -k "+key+" --file "+w.file(trip), 0)

	w.expect("consume t --message feed.Trip"+nyc, 0, `"\[nyc.train\]":"Q"`, "@unknown")
	w.expect("consume t"+nyc, exit.Usage, "available messages: feed.Trip, feed.Key")
	for _, files := range []string{nyc + bus, feed + nyc + bus, bus + nyc + feed + nyc} {
		w.expect("consume t --message Trip"+files, 0, `^{"id":"a","\[bus.seats\]":7,"\[nyc.train\]":"Q"}\n$`)
	}
	w.expect("consume t --message Trip"+feed+file("other", "message Trip {}"), exit.Usage, "specify its full name")
	w.expect("consume t -f %k --key-message Key --key "+keyJSON+feed, 0, "^"+keyJSON, "!warning")

	both := " --key-message Key --message Trip" + nyc + bus
	lines := w.expect("consume t -o jsonl"+both, 0, `"key_unframed":true`)
	w.expect("produce copy --input jsonl --file "+w.file(lines)+both, 0)
	w.expect("consume copy -o jsonl"+both, 0, regexp.QuoteMeta(lines[strings.Index(lines, `"key":`):]))
	w.expect("produce copy --message Trip --file "+w.file(`{"id":"a","[nyc.train]":"Q"}`)+nyc, 0)
	w.expect("consume copy -s 1 -f %v{hex}", 0, "^(0a0161ca3e0151|ca3e01510a0161)")
	w.expect("produce copy --message Trip --file "+w.file(`{"name":1}`)+nyc, exit.Usage, "name")

	// Go writes a oneof last, so the key's bytes differ from Python's.
	w.expect(`produce t --tombstone --key-message Key -k {"tenant":"eu","user":7}`+feed, 0, "!warning")
	w.assertLiveKeys("t")
}
