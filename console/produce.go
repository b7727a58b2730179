package console

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/memory"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/recordops"
	"github.com/karstlog/karst/security/acl"
)

func produceForm(v *visit, t *metadata.Topic) {
	if metadata.CopyOf(t) != nil { // topicTab says why
		return
	}
	v.action(page.Form{Title: "Produce", Fields: []page.Field{
		{Name: "key", Label: "Key", Hint: "null"},
		{Name: "partition", Label: "Partition", Hint: "by key"},
		{Name: "kind", Label: "Value format", Options: []string{"text", "hex", "null (tombstone)"}},
		{Name: "value", Label: "Value", Type: "textarea"},
		{Name: "headers", Label: "Headers, one per line", Type: "textarea", Hint: "name=value"},
		{Name: "value_schema", Label: "Value schema", Hint: "none", Help: "Encodes the JSON value with a registered " +
			"schema. Enter " + recordops.ChoiceGrammar + "."},
		{Name: "message", Label: "Protobuf message", Hint: "first in the schema"},
		{Name: "key_schema", Label: "Key schema", Hint: "none"},
		{Name: "key_message", Label: "Key Protobuf message", Hint: "first in the schema"},
	}}, func() (ops.Change, error) {
		return ops.Change{Apply: func(context.Context) error { return produce(v, t) }}, nil
	})
}

// suggestSchemas fills the form with the schemas of a record, so that nobody sends plain text by
// mistake to consumers who expect Avro.
func suggestSchemas(v *visit, like *recordops.View) {
	values := map[string]string{}
	if f := like.Value(); f.JSON != nil && !f.IsUnframed() { // a schema would add a frame
		id, _, message := f.Schema()
		values["value_schema"], values["message"] = fmt.Sprint("id:", id), message
	}
	if f := like.Key(); f.JSON != nil {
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

func produce(v *visit, t *metadata.Topic) error {
	partition, badPartition := partitionOf(t, v.input("partition"))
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
		r.Value = nil
	}
	if key := v.input("key"); key != "" {
		r.Key = []byte(key)
	}
	for _, h := range headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: h[0], Value: []byte(h[1])})
	}
	if err := encodeBySchemas(v, r); err != nil {
		return httpErrorOf(err)
	}
	return sendRecord(v, r)
}

func dropSpace(r rune) rune {
	if unicode.IsSpace(r) {
		return -1
	}
	return r
}

func encodeBySchemas(v *visit, r *kgo.Record) error {
	input := func(name string) string { return strings.TrimSpace(v.input(name)) }
	choice := recordops.Choice{
		Key: input("key_schema"), KeyMessage: input("key_message"), Value: input("value_schema"), Message: input("message"),
	}
	if input("kind") == "hex" && choice.Value != "" {
		return invalid("A value schema requires JSON input. Select the text format, or clear the value schema to " +
			"send raw bytes.")
	}
	codec := newCodec(v)
	codec.Claim = func(bytes int) (memory.Claim, error) { return v.HTTP.Reading.Wait(v.ctx, bytes) }
	e, err := codec.Encoder(v.ctx, r.Topic, choice)
	if err != nil {
		return err
	}
	return e.Encode(r)
}

// resendForm offers to write a record's key, value and headers again, byte for byte.
func resendForm(v *visit, t *metadata.Topic, old *kgo.Record) {
	to := t.Name
	if metadata.CopyOf(t) != nil {
		to = ""
	}
	v.action(page.Form{
		Title: "Resend", Open: v.param("resend") != "",
		Help: "Produces a copy of this record with the same key, value and headers. Consumers will process it as a new record.",
		Fields: []page.Field{
			{Name: "topic", Label: "To topic", Value: to},
			{Name: "partition", Label: "Partition", Hint: "same partition, or by key in another topic"},
		},
	}, func() (ch ops.Change, err error) {
		r := &kgo.Record{Topic: strings.TrimSpace(v.input("topic")), Key: old.Key, Value: old.Value, Headers: old.Headers}
		if err := v.require(acl.Write, acl.Topic, r.Topic); err != nil {
			return ch, err
		}
		target, ok := v.Image().Topic(r.Topic)
		if !ok {
			return ch, refuse(http.StatusNotFound, "Topic %q does not exist.", r.Topic)
		}
		if r.Partition, err = partitionOf(target, v.input("partition")); err != nil {
			return ch, err
		}
		if r.Partition < 0 && r.Topic == t.Name { // whatever partitioner its producer used
			r.Partition = old.Partition
		}
		return ops.Change{Apply: func(context.Context) error { return sendRecord(v, r) }}, nil
	})
}

// sendRecord produces a record and redirects to its topic. If the record's partition is negative,
// its key chooses the partition.
func sendRecord(v *visit, r *kgo.Record) error {
	byKey := r.Partition < 0
	if err := writeRecord(v, r); err != nil {
		return err
	}
	var keys recordops.WrittenKeys
	if byKey {
		keys.Add(r)
	} else {
		keys.AddPlaced(r)
	}
	said := fmt.Sprintf("Wrote the record at offset %d in partition %d of %s.", r.Offset, r.Partition, r.Topic)
	copies, warning := keys.Check(v.ctx, v.ops())
	for _, tombstone := range copies {
		if err := writeRecord(v, tombstone); err != nil {
			return fmt.Errorf("%s Partition %d contains the same key, but writing the tombstone there failed: %w",
				said, tombstone.Partition, err)
		}
		said += fmt.Sprintf(" The tombstone was also written to partition %d, which contains the same key.",
			tombstone.Partition)
	}
	v.redirect = addressByName("/topic/messages", r.Topic)
	v.setSuccessMessage("%s", said)
	warnings := keys.CheckSettings(v.ctx, v.ops(), r.Timestamp)
	if warning != "" {
		warnings = append(warnings, warning+". Use the Partition field to select a partition")
	}
	if len(warnings) > 0 {
		v.setNeutralMessage("%s Warning: %s.", said, strings.Join(warnings, ". Warning: "))
	}
	return nil
}

func writeRecord(v *visit, r *kgo.Record) error {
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
