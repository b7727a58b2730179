package console

import (
	"encoding/hex"
	"encoding/json"
	"slices"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/console/recordview"
	"github.com/karstlog/karst/internal/ops/recordops"
)

// exportMessages adds the table of records for the JSON and CSV exports. Its columns Key and Value
// always hold the stored bytes, and not the decoded ones. Programs read exports, so records that
// the page labels as aborted or pending are exported only on request.
func (b recordBrowser) exportMessages(found []*records.Record) {
	if !b.wantsUncommitted() {
		if slices.ContainsFunc(found, func(r *records.Record) bool { return r.State == records.TxnPending }) {
			b.v.MarkIncomplete("Records that may belong to an open transaction are omitted. To include them, add " +
				"isolation=uncommitted.")
		}
		found = slices.DeleteFunc(slices.Clone(found), func(r *records.Record) bool { return r.State != "" })
	}
	asHex := b.style.Format == "hex"
	var rows [][]any
	for _, r := range found {
		view := b.codec.DecodeLazily(b.v.ctx, &r.Record)
		hexKey, hexValue := asHex || !utf8.Valid(r.Key), asHex || !utf8.Valid(r.Value)
		row := slices.Concat([]any{
			page.ID(r.Partition), page.ID(r.Offset), r.Timestamp, encode(r.Key, hexKey), encode(r.Value, hexValue),
			page.Code{Export: exportedHeaders{r.Headers, asHex}},
			encodingName(hexValue), absentIfEmpty(string(r.State)),
		}, exportDecoded(view.Key()), exportDecoded(view.Value()), []any{encodingName(hexKey)})
		for _, path := range b.style.Columns {
			row = append(row, encode(recordview.ColumnText(path.Select(view)), false))
		}
		rows = append(rows, row)
	}
	var chosen []string
	for _, path := range b.style.Columns {
		chosen = append(chosen, "column."+path.String())
	}
	b.v.AddTable("Messages", "Partition, Offset, Time, Key, Value, Headers, Encoding, State, Key schema id, "+
		"Key decoded, Key error, Value schema id, Value decoded, Value error, Key encoding", rows).SetExtraExportKeys(chosen)
}

func (b recordBrowser) wantsUncommitted() bool { return b.v.param("isolation") == "uncommitted" }

func (b recordBrowser) exportRecord(view *recordops.LazyRecord) {
	var rows [][]any
	add := func(part string, f *recordops.KeyOrValue) {
		binary := b.style.Format == "hex" || !utf8.Valid(f.Raw)
		row := []any{part, page.Bytes(len(f.Raw)), encodingName(binary), encode(f.Raw, binary)}
		rows = append(rows, append(row, exportDecoded(f)...))
	}
	add("Key", view.Key())
	add("Value", view.Value())
	for _, h := range view.Record().Headers {
		add("Header "+h.Key, &recordops.KeyOrValue{Raw: h.Value})
	}
	b.v.AddTable("Record", "Part, Size, Encoding, Content, Schema id, Decoded, Error", rows)
}

func exportDecoded(f *recordops.KeyOrValue) []any {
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

// exportedHeaders are a record's headers, in the form that kctl produce reads. If the user asks for
// hex, JSON has their values in hex instead.
type exportedHeaders struct {
	headers []kgo.RecordHeader
	asHex   bool
}

func (h exportedHeaders) MarshalJSON() ([]byte, error) {
	if !h.asHex {
		return []byte(h.String()), nil
	}
	pairs := [][2]any{}
	for _, header := range h.headers {
		pairs = append(pairs, [2]any{header.Key, encode(header.Value, true)})
	}
	return json.Marshal(pairs)
}

func (h exportedHeaders) String() string { return string(recordops.AppendHeaders(nil, h.headers)) }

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
