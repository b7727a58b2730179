package rest

import (
	"bytes"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/textfile"
)

// addValue adds a record with the key, the partition and the headers of the query.
func (w *write) addValue(value []byte, encoder *recordops.Encoder, given *kgo.Record) error {
	r := &kgo.Record{Value: value, Partition: given.Partition, Headers: given.Headers}
	if err := encoder.Encode(r); err != nil {
		return err
	}
	r.Key, given.Headers = given.Key, r.Headers // the key is encoded already, and Encode may remove a header
	return w.add(r)
}

// addPlainLines makes each line a value. Like kctl, it skips empty lines only if the values are
// encoded with a schema.
func (w *write) addPlainLines(text []byte, encoder *recordops.Encoder, given *kgo.Record) error {
	w.independent = true
	number := 0
	for line := range bytes.Lines(textfile.ToUTF8(text)) {
		number++
		if encoder.EncodesValues() && len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		line = bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r"))
		if err := w.addValue(line, encoder, given); err != nil {
			return operr.Wrap(fmt.Sprint("line ", number), err)
		}
	}
	return nil
}

// addElements makes the JSON of each element of an array a value.
func (w *write) addElements(text []byte, encoder *recordops.Encoder, given *kgo.Record) (err error) {
	w.independent = true
	p := textfile.NewJSONParser(textfile.ToUTF8(text))
	defer p.Close()
	if p.PeekKind() != '[' {
		err = invalid("input=array requires a single JSON array; use input=lines to send one value per line")
	} else {
		for range p.Items() {
			_, element := p.ReadCompactValue()
			if err = w.addValue(element, encoder, given); err != nil {
				err = operr.Wrap(fmt.Sprintf("element [%d]", len(w.records)), err)
				break
			}
		}
	}
	if bad := p.ExpectEnd(); bad != nil {
		return invalid("input=array requires a single JSON array: %v", bad)
	}
	return err
}
