// Package recordview renders records as HTML for the console. Each record is one line, which
// expands into a JSON tree, text or a hex dump. DisplayOptions.FormatRecord prepares a record for
// the template, and List adds a page of them to a page.Page. Everything is readable without
// JavaScript, and the template escapes all text.
package recordview

import (
	_ "embed"
	"html/template"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/recordops"
)

//go:embed records.html
var source string

var templates = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("records").Parse(source))
})

func render[T any](name string, data T) (string, error) {
	var b strings.Builder
	err := templates().ExecuteTemplate(&b, name, data)
	return b.String(), err
}

func include[T any](p *page.Page, name string, data T) error {
	if p.ExportFormat() != "" {
		return nil
	}
	html, err := render(name, data)
	p.Uses = []string{"records"}
	p.AddHTML(template.HTML(html)) // escaped by its template
	return err
}

// The query parameters that choose how Protobuf values and keys without a schema id are decoded.
const (
	ParamProtoSubject = "proto_subject"
	ParamProtoMessage = "proto_message"

	ParamKeyProtoSubject = "key_proto_subject"
	ParamKeyProtoMessage = "key_proto_message"
)

// AddSearchForm adds the form that selects records, filled in from the page's URL. It suggests
// protoMessages for ParamProtoMessage.
func AddSearchForm(p *page.Page, protoMessages []string) error {
	q := p.URL.Query()
	field := func(name, label, hint string, options ...string) page.Field {
		return page.Field{Name: name, Label: label, Hint: hint, Value: q.Get(name), Options: options}
	}
	more := []page.Field{
		field("from", "From", "", "newest", "oldest", "offset", "time"),
		{Name: "at", Label: "Offset or time", Hint: "42, -2h, 2026-01-31", Value: q.Get("at"), Time: true},
		field("partition", "Partition", "0, or all"),
		field("columns", "Columns", "status, customer.id"),
		field("filter", "Regular expression", ""),
		field("isolation", "Isolation", "", "default", "committed", "uncommitted"),
		field("as", "Show as", "", "json", "text", "hex"),
	}
	return include(p, "search", struct {
		Name              string
		Main, More, Proto []page.Field
		Messages          []string
		Invert, Open      bool
	}{
		q.Get("name"),
		[]page.Field{
			field("text", "Text", "anywhere, ignoring case"), field("key", "Key", "exact"),
			field("where", "Fields", "status = paid and total > 100"),
		},
		more,
		[]page.Field{
			field(ParamProtoSubject, "Protobuf subject", "such as "+q.Get("name")+"-value"),
			field(ParamProtoMessage, "Protobuf message", "required if the schema has several"),
			field(ParamKeyProtoSubject, "Key Protobuf subject", "such as "+q.Get("name")+"-key"),
			field(ParamKeyProtoMessage, "Key Protobuf message", "required if the schema has several"),
		},
		protoMessages,
		q.Get("invert") == "1",
		slices.ContainsFunc(more, func(f page.Field) bool {
			return f.Name != "columns" && f.Value != "" && (f.Options == nil || f.Value != f.Options[0])
		}),
	})
}

// List is a page of records.
type List struct {
	Records []Record
	Columns []string
	Choices []ColumnToggleLink
	Summary string // what was read
	Empty   string
	Address string // a URL that always shows the same records
	JSON    string
	CSV     string
	Pager   Pager
	Latest  string // the URL that reloads the list, if newer records exist

	Subjects []string // suggestions for ParamProtoSubject
}

// Pager has the URLs of the neighbouring pages or records. Each is empty if there is none.
type Pager struct{ Older, Newer string }

// AddToPage puts the links on a record's page.
func (links Pager) AddToPage(p *page.Page) error { return include(p, "pager", links) }

// ColumnToggleLink is a link that adds or removes a column.
type ColumnToggleLink struct {
	Field, Address string
	Chosen         bool
}

// AddToPage puts the list on a page.
func (l List) AddToPage(p *page.Page) error { return include(p, "list", l) }

// AddToPage puts the opened record on a page.
func (r Record) AddToPage(p *page.Page) error { return include(p, "alone", r) }

// RenderRecordRows renders records for a list that the browser already shows, and below them a line
// for each gap between these records and the earlier ones.
func RenderRecordRows(records []Record, gaps []string) (string, error) {
	return render("update", struct {
		Records []Record
		Gaps    []string
	}{records, gaps})
}

// maxChoices bounds the fields that are offered as columns. Others can be typed.
const maxChoices = 12

// SuggestColumns sets the headings of the columns that the user has chosen. It also offers the
// first fields of the sample value as further columns.
func (l *List) SuggestColumns(p *page.Page, paths []recordops.FieldPath, value []byte) {
	var chosen []string
	for _, path := range paths {
		chosen, l.Columns = append(chosen, path.String()), append(l.Columns, page.EscapeControlChars(path.String()))
	}
	fields := slices.Clone(chosen)
	for _, f := range scalarFields(nil, "", recordops.ValidJSON(value)) {
		if !slices.Contains(fields, f) {
			fields = append(fields, f)
		}
	}
	for i, f := range fields {
		columns := append(slices.Clone(chosen), f)
		if i < len(chosen) {
			columns = slices.Delete(slices.Clone(chosen), i, i+1)
		}
		address := p.With("columns", strings.Join(columns, ", "))
		l.Choices = append(l.Choices, ColumnToggleLink{page.EscapeControlChars(f), address, i < len(chosen)})
	}
}

// scalarFields appends the paths of a JSON object's scalar fields, also those in nested
// objects. It skips paths that are too long for a button.
func scalarFields(paths []string, prefix string, doc []byte) []string {
	if doc == nil || doc[0] != '{' {
		return paths
	}
	for name, value := range recordops.JSONMembers(doc) {
		path := prefix + recordops.FormatFieldPathElement(string(recordops.UnquoteJSON(name)))
		switch {
		case len(paths) == maxChoices:
			return paths
		case len(path) > 40:
		case value[0] == '{':
			paths = scalarFields(paths, path+".", value)
		case value[0] != '[':
			paths = append(paths, path)
		}
	}
	return paths
}
