package console

import (
	"cmp"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/console/page"
)

func produceForm(v *visit, t *metadata.Topic) {
	v.action(page.Form{Title: "Produce", Fields: []page.Field{
		{Name: "key", Label: "Key", Hint: "null"},
		{Name: "partition", Label: "Partition", Hint: "by key"},
		{Name: "kind", Label: "Value is", Options: []string{"text", "hex", "null (tombstone)"}},
		{Name: "value", Label: "Value", Type: "textarea"},
		{Name: "headers", Label: "Headers, one per line", Type: "textarea", Hint: "name=value"},
	}}, func() error { return produce(v, t) })
}

func produce(v *visit, t *metadata.Topic) error {
	partition, badPartition := partitionOf(t, v.input("partition"))
	headers, err := pairs(v.input("headers"))
	if err := cmp.Or(badPartition, err); err != nil {
		return err
	}
	// Browsers send every line break as CRLF.
	r := &kgo.Record{Topic: t.Name, Partition: partition, Value: []byte(strings.ReplaceAll(v.input("value"), "\r\n", "\n"))}
	switch v.input("kind") {
	case "hex":
		if r.Value, err = hex.DecodeString(strings.Join(strings.Fields(v.input("value")), "")); err != nil {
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
	opts := []kgo.Opt{kgo.ProducerBatchMaxBytes(2 * maxFormBytes), kgo.ProducerBatchCompression(kgo.NoCompression())}
	if partition >= 0 {
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	producer, err := v.Relay.Client(v.principal, v.host, opts...)
	if err != nil {
		return err
	}
	defer producer.Close()
	result := make(chan error, 1)
	producer.Produce(v.ctx, r, func(_ *kgo.Record, err error) { result <- err })
	select {
	case err := <-result:
		v.redirect = named("/topic/messages", t.Name) + "&done=1"
		return err
	case <-v.ctx.Done():
		return errors.New("the record was not acknowledged in time; it may still be written")
	}
}
