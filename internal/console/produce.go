package console

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/memory"
)

func produceForm(v *request, t *metadata.Topic) {
	if metadata.IngestOf(t) != nil { // topicTab shows the reason
		return
	}
	shown := protoParams(v) // encode new records as the page decodes the others
	const plainHelp = "Encodes the JSON as Protobuf without a schema id."
	v.addAction(page.Form{Title: "Produce", Fold: "Encode with a schema", Fields: []page.Field{
		{Name: "key", Label: "Key", Hint: "null"},
		{Name: "partition", Label: "Partition", Hint: "by key"},
		{Name: "kind", Label: "Value format", Options: []string{"text", "hex", "null (tombstone)"}},
		{Name: "value", Label: "Value", Type: "textarea"},
		{Name: "headers", Label: "Headers, one per line", Type: "textarea", Hint: "name=value"},
		{
			Name: "value_schema", Label: "Value schema", Hint: "none", Folded: true,
			Help: "Encodes the JSON value with a registered schema. Enter " + recordops.SchemaChoiceGrammar + ".",
		},
		{
			Name: "value_subject", Label: "Plain Protobuf subject", Hint: "none", Help: plainHelp, Folded: true,
			Value: shown.Get(protoValues.subject),
		},
		{
			Name: "message", Label: "Protobuf message", Hint: "first in the schema", Folded: true,
			Value: shown.Get(protoValues.message),
		},
		{Name: "key_schema", Label: "Key schema", Hint: "none", Folded: true},
		{
			Name: "key_subject", Label: "Key plain Protobuf subject", Hint: "none", Help: plainHelp, Folded: true,
			Value: shown.Get(protoKeys.subject),
		},
		{
			Name: "key_message", Label: "Key Protobuf message", Hint: "first in the schema", Folded: true,
			Value: shown.Get(protoKeys.message),
		},
	}}, func() (ops.Change, error) {
		return ops.Change{Apply: func(context.Context) error { return produce(v, t) }}, nil
	})
}

// suggestSchemas fills the form with the schemas of a record, so that nobody sends plain text by
// mistake to consumers who expect Avro.
func suggestSchemas(v *request, like *recordops.LazyRecord) {
	values := map[string]string{}
	if f := like.Value(); f.JSON != nil && v.param(protoValues.subject) == "" {
		id, _, message := f.Schema()
		values["value_schema"], values["message"] = fmt.Sprint("id:", id), message
	}
	if f := like.Key(); f.JSON != nil && v.param(protoKeys.subject) == "" {
		id, _, message := f.Schema()
		values["key_schema"], values["key_message"] = fmt.Sprint("id:", id), message
	}
	for _, form := range v.Forms {
		for i, f := range form.Fields {
			if value, ok := values[f.Name]; ok && !v.posted() {
				form.Fields[i].Value = value
			}
		}
	}
}

func produce(v *request, t *metadata.Topic) error {
	partition, badPartition := parsePartition(t, v.input("partition"))
	headers, err := parsePairs(v.input("headers"))
	if err := cmp.Or(badPartition, err); err != nil {
		return err
	}
	// Browsers send every line break as CRLF.
	r := &kgo.Record{Topic: t.Name, Partition: partition, Value: []byte(strings.ReplaceAll(v.input("value"), "\r\n", "\n"))}
	switch v.input("kind") {
	case "hex":
		if r.Value, err = hex.DecodeString(strings.Map(dropSpace, v.input("value"))); err != nil {
			return invalid("Value: %v", err)
		}
	case "null (tombstone)":
		if strings.TrimSpace(v.input("value")) != "" {
			return invalid("A tombstone has no value. Clear the Value field, or select another value format.")
		}
		r.Value = nil
	}
	if key := v.input("key"); key != "" {
		r.Key = []byte(key)
	}
	for _, h := range headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h[0], Value: []byte(h[1])})
	}
	codec := newCodec(v)
	encodedKey, err := encodeBySchemas(v, codec, r)
	if err != nil {
		return toHTTPError(err)
	}
	return sendRecord(v, r, codec, recordops.RecordOrigin{ExplicitPartition: r.Partition >= 0, Encoded: encodedKey})
}

func dropSpace(r rune) rune {
	if unicode.IsSpace(r) {
		return -1
	}
	return r
}

func encodeBySchemas(v *request, codec *recordops.Codec, r *kgo.Record) (encodedKey bool, err error) {
	input := func(name string) string { return strings.TrimSpace(v.input(name)) }
	choice := recordops.SchemaChoice{
		Key: input("key_schema"), KeyMessage: input("key_message"), Value: input("value_schema"), Message: input("message"),
	}
	if input("kind") == "hex" && (choice.Value != "" || input("value_subject") != "") {
		return false, invalid("A value schema requires JSON input. Select the text format, or clear the value " +
			"schema and the plain Protobuf subject to send raw bytes.")
	}
	if codec.Unframed, _, err = protoValues.choose(v, input("value_subject"), choice.Message); err != nil {
		return false, err
	}
	if codec.UnframedKey, _, err = protoKeys.choose(v, input("key_subject"), choice.KeyMessage); err != nil {
		return false, err
	}
	codec.Reserve = func(bytes int) (memory.Reservation, error) { return v.HTTP.Reading.Reserve(v.ctx, bytes) }
	e, err := codec.Encoder(v.ctx, r.Topic, choice)
	if err != nil {
		return false, err
	}
	return e.LastKeyWasEncoded(), e.Encode(r)
}

// resendForm offers to write a record's key, value and headers again, byte for byte.
func resendForm(v *request, t *metadata.Topic, old *kgo.Record) {
	to := t.Name
	if metadata.IngestOf(t) != nil {
		to = ""
	}
	v.addAction(page.Form{
		Title: "Resend", Expanded: v.param("resend") != "",
		Help: "Produces a copy of this record with the same key, value and headers. Consumers will process it as a new record.",
		Fields: []page.Field{
			{Name: "topic", Label: "To topic", Value: to},
			{Name: "partition", Label: "Partition", Hint: "the same", Help: "In another topic, the default is by key."},
		},
	}, func() (ch ops.Change, err error) {
		r := &kgo.Record{Topic: strings.TrimSpace(v.input("topic")), Key: old.Key, Value: old.Value, Headers: old.Headers}
		if err := v.require(acl.Write, acl.Topic, r.Topic); err != nil {
			return ch, err
		}
		target, ok := v.Image().Topic(r.Topic)
		if !ok {
			return ch, httpErrorf(http.StatusNotFound, "Topic %q does not exist.", r.Topic)
		}
		if r.Partition, err = parsePartition(target, v.input("partition")); err != nil {
			return ch, err
		}
		if r.Partition < 0 && r.Topic == t.Name { // whatever partitioner its producer used
			r.Partition = old.Partition
		}
		from := recordops.RecordOrigin{ExplicitPartition: r.Partition >= 0, Copied: true}
		return ops.Change{Apply: func(context.Context) error { return sendRecord(v, r, nil, from) }}, nil
	})
}

// keySearchTime leaves a part of pageTimeout for writing the tombstones.
const keySearchTime = 15 * time.Second

// sendRecord produces a record and redirects to its topic. If the record's partition is negative,
// its key determines the partition. A tombstone also erases the other stored encodings of its key,
// unless it is resent unchanged.
func sendRecord(v *request, r *kgo.Record, codec *recordops.Codec, from recordops.RecordOrigin) error {
	erasure := recordops.KeyEraser{Client: v.ops(), Codec: codec, Topic: r.Topic}
	search, cancel := context.WithTimeout(v.ctx, keySearchTime)
	defer cancel()
	var keys recordops.ProduceChecker
	var results []string
	began := time.Now()
	if from.ExplicitPartition && from.Copied || erasure.Add(search, r, from) {
		if err := writeRecord(v, r); err != nil {
			return err
		}
		if from.ExplicitPartition {
			keys.AddExplicitPartition(r)
		} else {
			keys.Add(r)
		}
		results = append(results, fmt.Sprintf("Wrote the record at offset %d in partition %d of %s.", r.Offset, r.Partition,
			r.Topic))
	}
	more, warnings, err := erasure.FindExtraTombstones(search)
	for _, tombstone := range more {
		if failure := writeRecord(v, tombstone); failure != nil {
			err = fmt.Errorf("writing the tombstone to partition %d failed: %w", tombstone.Partition, failure)
			break
		}
		keys.AddExplicitPartition(tombstone)
		results = append(results, fmt.Sprintf("Wrote a tombstone for the stored key in partition %d.", tombstone.Partition))
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w; use kctl produce --tombstone, which has no time limit", err)
	}
	message := cmp.Or(strings.Join(results, " "), "No record was written.")
	if err != nil {
		return fmt.Errorf("%s The key may not be erased: %w", message, err)
	}
	v.redirect = urlByName("/topic/messages", r.Topic)
	if shown := protoParams(v); len(shown) > 0 && r.Topic == v.param("name") {
		v.redirect += "&" + shown.Encode()
	}
	v.setSuccessMessage("%s", message)
	warnings = append(warnings, keys.CheckSettings(v.ctx, v.ops(), began)...)
	if warning := keys.CheckKeyPartitioning(v.ctx, v.ops()); warning != "" {
		warnings = append(warnings, warning+". Use the Partition field to select a partition")
	}
	if len(warnings) > 0 {
		v.setNeutralMessage("%s Warning: %s.", message, strings.Join(warnings, ". Warning: "))
	}
	return nil
}

func writeRecord(v *request, r *kgo.Record) error {
	opts := []kgo.Opt{kgo.ProducerBatchMaxBytes(2 * maxFormBytes), kgo.ProducerBatchCompression(kgo.NoCompression())}
	if r.Partition >= 0 {
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	producer, err := v.connect(opts...)
	if err != nil {
		return err
	}
	defer producer.Close()
	result := make(chan error, 1)
	producer.Produce(v.ctx, r, func(_ *kgo.Record, err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-v.ctx.Done():
		return errors.New("the record was not acknowledged in time; it may still be written")
	}
}
