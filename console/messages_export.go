package console

import (
	"encoding/hex"
	"encoding/json"
	"slices"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/console/records"
	"github.com/karstlog/karst/ops/recordops"
)

// exportMessages adds the table of records for the JSON and CSV exports. Its columns Key and Value
// always hold the stored bytes, and not the decoded ones. Programs read exports, so records that
// the page labels as aborted or pending are exported only on request.
func (b browser) exportMessages(found []*records.Record) {
	if !b.wantsUncommitted() {
		if slices.ContainsFunc(found, func(r *records.Record) bool { return r.State == records.Pending }) {
			b.v.Incomplete("Records that may belong to an open transaction are omitted. To include them, add " +
				"isolation=uncommitted.")
		}
		found = slices.DeleteFunc(slices.Clone(found), func(r *records.Record) bool { return r.State != "" })
	}
	var rows [][]any
	for _, r := range found {
		view := b.codec.View(b.v.ctx, &r.Record)
		rows = append(rows, slices.Concat(
			[]any{page.ID(r.Partition), page.ID(r.Offset), r.Timestamp}, exportFields(&r.Record, b.style.As == "hex"),
			[]any{absentIfEmpty(string(r.State))}, exportDecoded(view.Key()), exportDecoded(view.Value())))
	}
	b.v.Table("Messages", "Partition, Offset, Time, Key, Value, Headers, Encoding, State, "+
		"Key schema id, Key decoded, Key error, Value schema id, Value decoded, Value error", rows)
}

func (b browser) wantsUncommitted() bool { return b.v.param("isolation") == "uncommitted" }

func (b browser) exportRecord(view *recordops.View) {
	var rows [][]any
	add := func(part string, f *recordops.Field) {
		binary := b.style.As == "hex" || !utf8.Valid(f.Raw)
		row := []any{part, page.Bytes(len(f.Raw)), encodingName(binary), encode(f.Raw, binary)}
		rows = append(rows, append(row, exportDecoded(f)...))
	}
	add("Key", view.Key())
	add("Value", view.Value())
	for _, h := range view.Record().Headers {
		add("Header "+h.Key, &recordops.Field{Raw: h.Value})
	}
	b.v.Table("Record", "Part, Size, Encoding, Content, Schema id, Decoded, Error", rows)
}

func exportDecoded(f *recordops.Field) []any {
	switch {
	case f.Err != nil:
		return []any{nil, nil, f.Err.Error()}
	case f.JSON == nil:
		return []any{nil, nil, nil}
	}
	id, _, _ := f.Schema()
	return []any{page.ID(id), string(f.JSON), nil}
}

func absentIfEmpty(text string) any {
	if text == "" {
		return nil
	}
	return text
}

// exportFields returns a record's whole key, value and headers, and their encoding: hex if any of
// them is not UTF-8.
func exportFields(r *kgo.Record, binary bool) []any {
	binary = binary || !utf8.Valid(r.Key) || !utf8.Valid(r.Value)
	for _, h := range r.Headers {
		binary = binary || !utf8.Valid(h.Value)
	}
	headers := exportedHeaders{pairs: [][2]any{}, raw: r.Headers}
	for _, h := range r.Headers {
		headers.pairs = append(headers.pairs, [2]any{h.Key, encode(h.Value, binary)})
	}
	return []any{encode(r.Key, binary), encode(r.Value, binary), page.Code{Export: headers}, encodingName(binary)}
}

// exportedHeaders are a record's headers. JSON has them in the row's encoding, and CSV in the form
// that kctl produce --input csv reads.
type exportedHeaders struct {
	pairs [][2]any
	raw   []kgo.RecordHeader
}

func (h exportedHeaders) MarshalJSON() ([]byte, error) { return json.Marshal(h.pairs) }

func (h exportedHeaders) String() string { return string(recordops.AppendHeaders(nil, h.raw)) }

func encodingName(binary bool) string {
	if binary {
		return "hex"
	}
	return "utf-8"
}

func encode(data []byte, binary bool) any {
	switch {
	case data == nil:
		return nil
	case binary:
		return hex.EncodeToString(data)
	}
	return string(data)
}
