// Package output prints a command's results as a table, JSON, YAML, CSV or through a template.
//
// A command describes its rows with a list of [Column] values, and builds its action with
// [PrintListAction], [PrintObjectAction], [PrintReportAction] or [PrintMessagesAction]. These
// create a [Printer] for the format that -o selects. The printer sorts the rows, fits tables to the
// terminal and escapes control characters.
package output

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"unicode"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v4"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/textfile"
)

// Column is one property of the rows that a command prints: a key in json, yaml, csv and templates,
// and a column of the table. Keys are snake_case and stable across releases; headings and cell
// texts may change.
type Column[T any] struct {
	Key    string
	Head   string // table heading; "": the key in capitals; "-": omit from tables
	Wide   bool   // only in -o wide
	Right  bool   // align to the right, as for numbers
	RawCSV bool   // do not escape text that looks like a formula, because a command imports the CSV
	Doc    string // for -o schema and docs/kctl.md
	Value  func(T) any
	Text   func(T) string // formats the table cell; nil: use Value
}

// Formats are the values of -o. It also accepts go=TEMPLATE and schema.
var Formats = []string{"table", "wide", "json", "jsonl", "yaml", "csv", "name"}

func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Category: "Output", Usage: "`FORMAT`: output format: " +
			strings.Join(Formats, ", ") + ", go=TEMPLATE, or schema for a description of the JSON keys (default: table)"},
		&cli.BoolFlag{Name: "no-headers", Category: "Output", Usage: "omit the header row from table and csv output"},
		ColorFlag(),
	}
}

func ColorFlag() cli.Flag {
	return &cli.StringFlag{Name: "color", Category: "Output", Usage: "`WHEN`: when to use color: auto, always or " +
		"never (default: auto, which respects NO_COLOR)"}
}

// Printer writes rows in the selected format.
type Printer struct {
	W         io.Writer
	Format    string
	tmpl      *template.Template // with format "go"
	noHeaders bool
	Single    bool   // one object, not a list
	sort      string // the column of --sort
	reverse   bool
	width     int // of the terminal that tables must fit; 0: show every column
	terminal  bool

	colourByState func(state, text string) string // nil: no colours
}

func NewPrinter(s *ui.Session, c *cli.Context) (*Printer, error) {
	p := &Printer{W: s.Out, Format: c.String("output"), noHeaders: c.Bool("no-headers"), terminal: s.OutTTY}
	p.sort, p.reverse, p.colourByState = c.String("sort"), c.Bool("reverse"), s.ColourByState
	if p.Format == "" {
		p.Format = s.Getenv("KCTL_OUTPUT")
	}
	if p.Format == "" {
		p.Format = "table"
	}
	if p.Format == "table" && s.OutTTY {
		p.width = s.TerminalWidth()
	}
	if text, ok := strings.CutPrefix(p.Format, "go="); ok {
		if !strings.HasSuffix(text, "\n") {
			text += "\n"
		}
		tmpl, err := parseTemplate(strings.ReplaceAll(text, `\t`, "\t"))
		if err != nil {
			return nil, exit.Usagef("invalid template: %s", err)
		}
		p.tmpl, p.Format = tmpl, "go"
		return p, nil
	}
	if slices.Contains(append(Formats, "schema"), p.Format) {
		return p, nil
	}
	return nil, exit.Usagef("unknown output format %q; valid formats are %s and go=TEMPLATE%s",
		p.Format, strings.Join(Formats, ", "), exit.DidYouMean(p.Format, Formats))
}

// PrintListAction returns a command action that prints the rows which find returns. If find also
// returns an error, the rows are printed first.
func PrintListAction[T any](s *ui.Session, cols []Column[T], find func(*ui.Session, *cli.Context) ([]T, error)) cli.ActionFunc {
	return func(c *cli.Context) error {
		p, err := NewPrinter(s, c)
		if err != nil {
			return err
		}
		if p.Format == "schema" {
			return PrintJSONKeyDocs(p, cols)
		}
		if _, err := sorted(p, newRowSet(cols, nil)); err != nil { // before any connection is made
			return err
		}
		rows, err := find(s, c)
		if len(rows) > 0 && !errors.Is(err, ops.ErrNotApproved) || err == nil {
			if err := PrintRows(p, cols, rows); err != nil {
				return err
			}
		}
		return err
	}
}

// PrintObjectAction is like PrintListAction for exactly one row, which it prints as a JSON object,
// or as a table of keys and values.
func PrintObjectAction[T any](s *ui.Session, cols []Column[T], find func(*ui.Session, *cli.Context) (T, error)) cli.ActionFunc {
	return func(c *cli.Context) error {
		p, err := NewPrinter(s, c)
		if err != nil {
			return err
		}
		if p.Format == "schema" {
			return PrintJSONKeyDocs(p, cols)
		}
		row, err := find(s, c)
		if err != nil {
			return err
		}
		p.Single = true
		return PrintRows(p, cols, []T{row})
	}
}

func PrintRows[T any](p *Printer, cols []Column[T], rows []T) error {
	return p.print(newRowSet(cols, rows))
}

// rowSet holds rows of any type, identified by their indexes. All formats are written from a
// rowSet, so that the formatting code is compiled once, and not once for each row type.
type rowSet struct {
	cols []Column[int]
	rows []int
}

func newRowSet[T any](cols []Column[T], rows []T) rowSet {
	s := rowSet{make([]Column[int], len(cols)), make([]int, len(rows))}
	for i, c := range cols {
		s.cols[i] = Column[int]{Key: c.Key, Head: c.Head, Wide: c.Wide, Right: c.Right, RawCSV: c.RawCSV, Doc: c.Doc}
		s.cols[i].Value = func(row int) any { return c.Value(rows[row]) }
		if c.Text != nil {
			s.cols[i].Text = func(row int) string { return c.Text(rows[row]) }
		}
	}
	for i := range rows {
		s.rows[i] = i
	}
	return s
}

func (p *Printer) print(s rowSet) error {
	s, err := sorted(p, s)
	if err != nil {
		return err
	}
	switch p.Format {
	case "json", "yaml":
		return p.printDocument(s.objects())
	case "jsonl":
		for _, o := range s.objects() {
			if err := p.line(o); err != nil {
				return err
			}
		}
		return nil
	case "go":
		return p.template(s.objects())
	case "csv":
		return p.printCSV(s)
	case "name":
		for _, r := range s.rows {
			name := p.forTerminal(PlainText(s.cols[0].Value(r)))
			// Line breaks are escaped in a pipe too. Otherwise the next command would treat the
			// text after the break as another name.
			fmt.Fprintln(p.W, ui.EscapeRunes(name, func(r rune) bool { return r == '\n' || r == '\r' }))
		}
		return nil
	}
	if p.Single {
		return p.printPairs(s.cols, s.rows[0])
	}
	return p.printTable(s)
}

// forTerminal escapes the control characters of a value, unless the output goes to a program.
func (p *Printer) forTerminal(text string) string {
	if p.terminal {
		return ui.EscapeToOneLine(text)
	}
	return text
}

// textsForTerminal applies forTerminal to all texts in a decoded JSON value.
func (p *Printer) textsForTerminal(v any) any {
	switch v := v.(type) {
	case string:
		return p.forTerminal(v)
	case []any:
		for i := range v {
			v[i] = p.textsForTerminal(v[i])
		}
	case map[string]any:
		safe := make(map[string]any, len(v))
		for key, member := range v {
			safe[p.forTerminal(key)] = p.textsForTerminal(member)
		}
		return safe
	}
	return v
}

// OrderedObject is a row with its keys in order.
type OrderedObject []Field

type Field struct {
	Key   string
	Value any
}

// MarshalJSON writes the fields in their order; a map would sort them.
func (o OrderedObject) MarshalJSON() ([]byte, error) {
	b := []byte{'{'}
	for i, m := range o {
		if i > 0 {
			b = append(b, ',')
		}
		v, err := MarshalJSONUnescaped(m.Value)
		if err != nil {
			return nil, err
		}
		b = append(append(strconv.AppendQuote(b, m.Key), ':'), v...)
	}
	return append(b, '}'), nil
}

// MarshalJSONUnescaped is json.Marshal without the escapes meant for HTML. It escapes all
// characters that a terminal acts on or that YAML forbids, where json.Marshal leaves some.
func MarshalJSONUnescaped(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return nil, err
	}
	unsafe := func(r rune) bool { return unicode.IsControl(r) || r == 0xfffe || r == 0xffff }
	return []byte(ui.EscapeRunes(strings.TrimSuffix(b.String(), "\n"), unsafe)), nil
}

func (s rowSet) objects() []OrderedObject {
	out := make([]OrderedObject, 0, len(s.rows))
	for _, r := range s.rows {
		o := make(OrderedObject, 0, len(s.cols))
		for _, c := range s.cols {
			o = append(o, Field{c.Key, c.Value(r)})
		}
		out = append(out, o)
	}
	return out
}

func (p *Printer) printDocument(rows []OrderedObject) error {
	var v any = rows
	if p.Single {
		v = rows[0]
	}
	b, err := MarshalJSONUnescaped(v)
	if err != nil {
		return err
	}
	if p.Format == "yaml" {
		return writeYAML(p.W, b)
	}
	var indented bytes.Buffer
	if err := json.Indent(&indented, b, "", "  "); err != nil {
		return err
	}
	indented.WriteByte('\n')
	_, err = p.W.Write(indented.Bytes())
	return err
}

func (p *Printer) line(o OrderedObject) error {
	b, err := MarshalJSONUnescaped(o)
	if err != nil {
		return err
	}
	_, err = p.W.Write(append(b, '\n'))
	return err
}

// writeYAML parses JSON as YAML and writes it in block style, preserving key order.
func writeYAML(w io.Writer, b []byte) error {
	var n yaml.Node
	if err := yaml.Unmarshal(b, &n); err != nil {
		return err
	}
	blockStyle(&n)
	return EncodeYAML(w, &n)
}

// EncodeYAML writes v as a YAML document. It does not fold long values, so that line-based tools
// can read the output.
func EncodeYAML(w io.Writer, v any) error {
	b, err := yaml.Dump(v, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err != nil {
		return err
	}
	_, err = w.Write(b)
	return err
}

func blockStyle(n *yaml.Node) {
	if n.Kind != yaml.ScalarNode || !needsQuotes(n) {
		n.Style = 0
	}
	if (n.Kind == yaml.SequenceNode || n.Kind == yaml.MappingNode) && len(n.Content) == 0 {
		n.Style = yaml.FlowStyle
	}
	for _, c := range n.Content {
		blockStyle(c)
	}
}

// needsQuotes reports whether YAML would read a string as another type without quotes ("true", "7",
// "").
func needsQuotes(n *yaml.Node) bool {
	if n.Tag != "!!str" {
		return false
	}
	var v any
	return yaml.Unmarshal([]byte(n.Value), &v) != nil || v != any(n.Value)
}

// parseTemplate parses the TEMPLATE of -o go=TEMPLATE. Using a key that a row does not have is an
// error.
func parseTemplate(text string) (*template.Template, error) {
	return template.New("-o").Option("missingkey=error").Parse(text)
}

// template runs the template of -o go=TEMPLATE on each row. The template sees the same keys and
// values as -o json.
func (p *Printer) template(rows []OrderedObject) error {
	for _, o := range rows {
		b, err := MarshalJSONUnescaped(o)
		if err != nil {
			return err
		}
		var v map[string]any
		d := json.NewDecoder(bytes.NewReader(b))
		d.UseNumber() // offsets do not fit a float
		if err := d.Decode(&v); err != nil {
			return err
		}
		if err := p.tmpl.Execute(p.W, p.textsForTerminal(v)); err != nil {
			return exit.Usagef("%s", err)
		}
	}
	return nil
}

func (p *Printer) printCSV(s rowSet) error {
	w := csv.NewWriter(p.W)
	if !p.noHeaders {
		var head []string
		for _, c := range s.cols {
			head = append(head, c.Key)
		}
		w.Write(head)
	}
	for _, r := range s.rows {
		var cells []string
		for _, c := range s.cols {
			cell := p.forTerminal(PlainText(c.Value(r)))
			if !c.RawCSV {
				cell = textfile.EscapeCSVFormula(cell)
			}
			cells = append(cells, cell)
		}
		w.Write(cells)
	}
	w.Flush()
	return w.Error()
}

// PlainText formats a value for -o csv and -o name. Null is empty and nested values are JSON.
func PlainText(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	case *string:
		if v == nil {
			return ""
		}
		return *v
	}
	b, err := MarshalJSONUnescaped(v)
	if err != nil {
		return fmt.Sprint(v)
	}
	if s := string(b); s != "null" {
		return s
	}
	return ""
}

func tableCell(c Column[int], r int) string {
	var s string
	if c.Text != nil {
		s = c.Text(r)
	} else {
		s = PlainText(c.Value(r))
	}
	if s == "" {
		return "-"
	}
	return ui.EscapeToOneLine(s)
}

func (c Column[T]) heading() string {
	if c.Head != "" {
		return c.Head
	}
	return strings.ToUpper(strings.ReplaceAll(c.Key, "_", " "))
}

func PrintTable[T any](p *Printer, cols []Column[T], rows []T) error {
	return p.printTable(newRowSet(cols, rows))
}

func (p *Printer) printTable(s rowSet) error {
	var keys []string
	var right []bool
	lines := make([][]string, 1+len(s.rows))
	for _, c := range s.cols {
		if c.Head == "-" || c.Wide && p.Format != "wide" {
			continue
		}
		keys, right, lines[0] = append(keys, c.Key), append(right, c.Right), append(lines[0], c.heading())
		for i, r := range s.rows {
			lines[1+i] = append(lines[1+i], tableCell(c, r))
		}
	}
	return p.table(keys, right, lines)
}

// table writes lines, of which the first has the headings.
func (p *Printer) table(keys []string, right []bool, lines [][]string) error {
	kept, note := p.fitToWidth(keys, lines)
	for i := range lines {
		lines[i] = atIndexes(lines[i], kept)
	}
	if p.noHeaders {
		lines, note = lines[1:], ""
	}
	paint := func(line, column int, cell string) string {
		if line == 0 && !p.noHeaders {
			return cell
		}
		return p.colourCell(keys[kept[column]], cell)
	}
	if err := writeLines(p.W, lines, atIndexes(right, kept), paint); err != nil || note == "" {
		return err
	}
	_, err := fmt.Fprintln(p.W, ui.WrapText("", "("+note+")", p.width))
	return err
}

func (p *Printer) printPairs(cols []Column[int], row int) error {
	var lines [][]string
	for _, c := range cols {
		if c.Head == "-" || c.Wide && p.Format != "wide" {
			continue
		}
		// The value is in the last column, whose width does not affect the alignment.
		lines = append(lines, []string{strings.ToLower(c.heading()), p.colourCell(c.Key, tableCell(c, row))})
	}
	return WriteAligned(p.W, lines, nil)
}

// WriteAligned writes cells in aligned columns, with two spaces between columns and none at the end
// of a line. Widths are counted in characters.
func WriteAligned(w io.Writer, lines [][]string, right []bool) error {
	return writeLines(w, lines, right, func(_, _ int, cell string) string { return cell })
}

// writeLines is WriteAligned with a function that colours each cell after it has been measured.
func writeLines(w io.Writer, lines [][]string, right []bool, paint func(line, column int, cell string) string) error {
	var widths []int
	for _, l := range lines {
		for i, cell := range l {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	var b strings.Builder
	for n, l := range lines {
		b.Reset()
		for i, cell := range l {
			if i > 0 {
				b.WriteString("  ")
			}
			pad := strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell))
			if i < len(right) && right[i] {
				b.WriteString(pad + paint(n, i, cell))
			} else {
				b.WriteString(paint(n, i, cell) + pad)
			}
		}
		if _, err := fmt.Fprintln(w, strings.TrimRight(b.String(), " ")); err != nil {
			return err
		}
	}
	return nil
}

// PrintJSONKeyDocs prints a description of each key in a command's JSON output.
func PrintJSONKeyDocs[T any](p *Printer, cols []Column[T]) error {
	var lines [][]string
	for _, c := range cols {
		lines = append(lines, []string{c.Key, c.Doc})
	}
	return WriteAligned(p.W, lines, nil)
}
