package recordview

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"net/url"
	"regexp"
	"time"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/util/humanize"
)

// DisplayOptions specifies how records are displayed.
type DisplayOptions struct {
	Format    string         // "text" or "hex"; otherwise detected for each key and value
	Highlight *regexp.Regexp // may be nil
	Columns   []recordops.FieldPath
	Whole     bool // the record is shown on its own page
	// Proto has ParamProtoSubject and the related parameters, which the links to a record's page
	// pass on.
	Proto url.Values
}

// Record is a record as a list shows it: one line, and the details that appear when it is expanded.
type Record struct {
	Partition    int32
	Offset       int64
	Instant, UTC string // empty without a timestamp
	State        records.TxnState
	Undecoded    bool
	Key, Value   content
	Columns      []column
	Headers      []header
	MoreHeaders  int
	Address      string
	Whole        bool
}

// HasBinaryValue reports whether the value is shown in hex.
func (r Record) HasBinaryValue() bool { return r.Value.Kind == "hex" }

type column struct {
	Title string
	Line  []textRun
}

type header struct{ Name, Value []textRun }

// content is a key or a value. It has a Tree or Text, unless it is null or empty.
type content struct {
	Title, Kind, Size string
	Schema, Failure   string
	SchemaAddress     string
	Line, Text        []textRun
	Tree              *node
	Copy              string // a JSON string, because an attribute loses carriage returns
	Clipped           bool
}

// displayLimits limits the bytes and the tree nodes that are shown of a key, of a value, or of all
// headers together.
type displayLimits struct{ bytes, nodes int }

func (s DisplayOptions) limits() displayLimits {
	if s.Whole {
		return displayLimits{256 << 10, 20_000}
	}
	return displayLimits{8 << 10, 200}
}

// RecordURL returns the URL of a record's page.
func RecordURL(r *records.Record) string {
	return fmt.Sprintf("/topic/record?name=%s&partition=%d&offset=%d", r.Topic, r.Partition, r.Offset)
}

// FormatRecord prepares a record for the HTML template. The parameter view is the decoded form of
// the same record.
func (s DisplayOptions) FormatRecord(r *records.Record, view *recordops.LazyRecord) Record {
	shown := Record{
		Partition: r.Partition, Offset: r.Offset, State: r.State, Address: RecordURL(r), Whole: s.Whole,
		Key: s.content("Key", r.Topic, view.Key()), Value: s.content("Value", r.Topic, view.Value()),
		Undecoded: view.Key().Err != nil || view.Value().Err != nil,
	}
	if len(s.Proto) > 0 {
		shown.Address += "&" + s.Proto.Encode()
	}
	if ms := r.Timestamp.UnixMilli(); ms != -1 {
		shown.Instant, shown.UTC = humanize.Timestamp(ms), r.Timestamp.UTC().Format(time.DateTime)
	}
	for _, p := range s.Columns {
		shown.Columns = append(shown.Columns, column{page.EscapeControlChars(p.String()), s.cell(p.Select(view))})
	}
	t := tree{mark: s.Highlight, bytes: s.limits().bytes}
	for _, h := range r.Headers {
		if t.bytes <= 0 || len(shown.Headers) == s.limits().nodes {
			shown.MoreHeaders++
			continue
		}
		name, _ := t.runs([]byte(h.Key))
		value := []textRun{{Text: "null", Class: "literal"}}
		if h.Value != nil {
			value, _ = t.runs(s.textOrHex(h.Value, s.limits().bytes))
		}
		shown.Headers = append(shown.Headers, header{name, value})
	}
	return shown
}

// cell shows the values of a chosen field, and strings without their quotes.
func (s DisplayOptions) cell(values [][]byte) []textRun {
	if len(values) == 1 && values[0][0] != '"' {
		return excerpt(values[0], true, s.Highlight)
	}
	return excerpt(ColumnText(values), false, s.Highlight)
}

// ColumnText joins the values of a chosen field, without the quotes of strings. It returns nil if
// there are none.
func ColumnText(values [][]byte) []byte {
	if len(values) == 0 {
		return nil
	}
	for i, v := range values {
		values[i] = recordops.UnquoteJSON(v)
	}
	return append([]byte{}, bytes.Join(values, []byte(", "))...)
}

func (s DisplayOptions) isText(data []byte) bool {
	return s.Format != "hex" && recordops.IsText(data) || s.Format == "text" && utf8.Valid(data)
}

func (s DisplayOptions) textOrHex(data []byte, most int) []byte {
	if s.isText(data) {
		return data
	}
	return fmt.Appendf(nil, "% x", data[:min(len(data), most)])
}

func (s DisplayOptions) content(title, topic string, f *recordops.KeyOrValue) content {
	c := content{Title: title, Size: humanize.Size(int64(len(f.Raw)))}
	if f.Err != nil {
		c.Failure = page.EscapeControlChars(page.Truncate(f.Err.Error(), 1000))
	}
	data := f.DisplayValue()
	_, isNumber := f.AsInt64()
	if s.Format == "hex" || isNumber && s.Format == "text" {
		data, isNumber = f.Raw, false
	}
	switch {
	case data == nil:
		c.Kind, c.Size, c.Line = "null", "", []textRun{{Text: "null", Class: "literal"}}
	case len(data) == 0:
		c.Kind, c.Line = "empty", []textRun{{Text: "empty", Class: "literal"}}
	case s.isText(data):
		s.fillText(&c, data, f.JSON != nil || isNumber)
	default:
		s.fillHex(&c, data)
	}
	if isNumber {
		c.Kind = fmt.Sprintf("64-bit number (% x)", f.Raw)
	}
	if f.JSON != nil && s.Format != "hex" {
		id, t, message := f.Schema()
		c.Kind = map[schema.Type]string{schema.Avro: "Avro", schema.Protobuf: "Protobuf " + message, schema.JSON: "JSON"}[t]
		c.Schema, c.SchemaAddress = fmt.Sprint("schema id ", id), fmt.Sprint("/schemas?id=", id, "&topic=", topic)
	}
	return c
}

// fillText sets the content from text. JSON objects and arrays, and any text that is known to be
// JSON, become a tree.
func (s DisplayOptions) fillText(c *content, text []byte, typed bool) {
	t := tree{mark: s.Highlight, nodes: s.limits().nodes, bytes: s.limits().bytes}
	if doc := recordops.ValidJSON(text); doc != nil && s.Format != "text" && (typed || classOf(doc[0]) == "") {
		root, _ := t.node(nil, doc, 0)
		c.Kind, c.Tree, c.Line = "JSON", &root, excerpt(doc, true, s.Highlight)
	} else {
		c.Text, _ = t.runs(text)
		c.Kind, c.Line = "text", excerpt(text, false, s.Highlight)
	}
	c.Clipped = t.clipped
	if len(text) <= s.limits().bytes {
		c.Copy = string(recordops.AppendJSONString(nil, text))
	}
}

func (s DisplayOptions) fillHex(c *content, data []byte) {
	head := data[:min(len(data), s.limits().bytes/4)]
	c.Kind, c.Line = "hex", excerpt(fmt.Appendf(nil, "% x", head[:min(len(head), lineBytes)]), false, nil)
	c.Text = splitIntoRuns([]byte(hex.Dump(head)), nil, nil)
	if c.Clipped = len(head) < len(data); !c.Clipped {
		c.Copy = `"` + hex.EncodeToString(data) + `"`
	}
}
