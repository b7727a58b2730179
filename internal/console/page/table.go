package page

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/textfile"
)

// RowsPerPage is the number of rows on one page of a table. Exports have all rows.
const RowsPerPage = 50

// Table is a list that is searched, sorted and paged by the parameters ID.q, ID.sort and ID.page.
type Table struct {
	ID, Title, Search, Previous, Next string
	Heads                             []ColumnHeader
	Rows                              [][]any
	First, Last, Total                int

	Empty       string // shown if there are no rows
	All         string // the URL of the whole list, if the table is an excerpt
	AboveCharts bool
	Half        bool // show the table at half width, if there is room
	ExportOnly  bool

	export   bool
	moreKeys []string // of the values that follow the last heading
}

// ColumnHeader is the heading of a column.
type ColumnHeader struct {
	Title, Href, Order, Kind string
	Hidden                   bool
}

var keyReplacer = strings.NewReplacer(" ", "_", "-", "_")

func keyOf(title string) string { return keyReplacer.Replace(strings.ToLower(title)) }

// AddTable adds a table, and takes ownership of the slice rows. The title and the comma-separated
// column names are also the keys in exports, so they must be constants: renaming one changes the
// JSON.
func (p *Page) AddTable(title, columns string, rows [][]any) *Table {
	q := p.URL.Query()
	t := &Table{ID: keyOf(title), Title: title, export: p.ExportFormat() != ""}
	if only := q.Get("table"); only != "" && only != t.ID {
		return t
	}
	p.Tables, p.blocks = append(p.Tables, t), append(p.blocks, block{Table: t})
	if t.Search = q.Get(t.ID + ".q"); t.Search != "" {
		wanted := strings.ToLower(strings.TrimSpace(t.Search))
		rows = slices.DeleteFunc(rows, func(row []any) bool {
			return !slices.ContainsFunc(row, func(v any) bool { return strings.Contains(strings.ToLower(textOf(exportValue(v))), wanted) })
		})
	}
	for i, title := range strings.Split(columns, ", ") {
		h, next := ColumnHeader{Title: title}, keyOf(title)
		switch q.Get(t.ID + ".sort") {
		case next:
			h.Order, next = "ascending", "-"+next
			sortRows(rows, i, 1)
		case "-" + next:
			h.Order = "descending"
			sortRows(rows, i, -1)
		}
		h.Kind = kindOf(rows, i)
		if h.Kind == "num" && h.Order == "" {
			next = "-" + next
		}
		if len(rows) > 1 && h.Kind != "trend" {
			h.Href = p.With(t.ID+".sort", next, t.ID+".page", "")
		}
		t.Heads = append(t.Heads, h)
	}
	t.Rows, t.Total = rows, len(rows)
	if p.ExportFormat() != "" {
		return t
	}
	n, _ := strconv.Atoi(q.Get(t.ID + ".page"))
	n = max(1, min(n, (t.Total+RowsPerPage-1)/RowsPerPage))
	t.First, t.Last = (n-1)*RowsPerPage+1, min(n*RowsPerPage, t.Total)
	t.Rows = rows[t.First-1 : t.Last]
	if n > 1 {
		t.Previous = p.With(t.ID+".page", strconv.Itoa(n-1))
	}
	if t.Last < t.Total {
		t.Next = p.With(t.ID+".page", strconv.Itoa(n+1))
	}
	return t
}

// kindOf returns the kind of a column's cells, which determines their alignment. It uses the first
// value that is neither unknown nor a coloured text.
func kindOf(rows [][]any, column int) string {
	kind := "text"
	for _, row := range rows[:min(len(rows), RowsPerPage)] {
		if row[column] != nil && row[column] != "" {
			if c := cellOf(row[column]); !c.Unknown && (c.Tone == "" || c.Kind != "text") {
				return c.Kind
			} else if kind == "text" {
				kind = c.Kind
			}
		}
	}
	return kind
}

// HideColumns removes columns from the HTML table. Exports still have them.
func (t *Table) HideColumns(titles ...string) {
	for i, h := range t.Heads {
		t.Heads[i].Hidden = h.Hidden || slices.Contains(titles, h.Title)
	}
}

// AddColumn appends a column that only the HTML page has. It calls the function value only for the rows
// that are shown.
func (t *Table) AddColumn(title string, value func(row []any) any) {
	if t.export {
		return
	}
	for i, row := range t.Rows {
		t.Rows[i] = append(slices.Clip(row), value(row))
	}
	t.Heads = append(t.Heads, ColumnHeader{Title: title, Kind: kindOf(t.Rows, len(t.Heads))})
}

// SetExtraExportKeys names the values that each row has after its last column. Only exports contain
// them, under exactly these keys.
func (t *Table) SetExtraExportKeys(keys []string) { t.moreKeys = keys }

// ExportText formats a cell's value as it appears in the JSON and CSV exports.
func ExportText(value any) string { return textOf(exportValue(value)) }

func textOf(v any) string {
	if s, ok := v.(string); ok || v == nil {
		return s
	}
	return fmt.Sprint(v)
}

func sortRows(rows [][]any, column, sign int) {
	type keyed struct {
		number float64
		text   string
		index  int
		row    []any
	}
	all := make([]keyed, len(rows))
	for i, row := range rows {
		all[i] = keyed{number: -1, index: i, row: row}
		switch v := exportValue(row[column]).(type) {
		case int64:
			all[i].number = float64(v)
		case float64:
			all[i].number = v
		default:
			all[i].text = textOf(v)
		}
	}
	slices.SortFunc(all, func(a, b keyed) int {
		return cmp.Or(sign*cmp.Compare(a.number, b.number), sign*cmp.Compare(a.text, b.text), a.index-b.index)
	})
	for i, k := range all {
		rows[i] = k.row
	}
}

func (t *Table) keys() (keys []string) {
	for _, h := range t.Heads {
		keys = append(keys, keyOf(h.Title))
	}
	return append(keys, t.moreKeys...)
}

func (t *Table) objects() []map[string]any {
	all, keys := make([]map[string]any, len(t.Rows)), t.keys()
	for i, row := range t.Rows {
		all[i] = map[string]any{}
		for j, key := range keys {
			all[i][key] = exportValue(row[j])
		}
	}
	return all
}

func (t *Table) writeCSV(w io.Writer) error {
	lines := [][]string{t.keys()}
	for _, row := range t.Rows {
		line := make([]string, len(lines[0]))
		for i := range line {
			line[i] = textfile.EscapeCSVFormula(textOf(exportValue(row[i])))
		}
		lines = append(lines, line)
	}
	return csv.NewWriter(w).WriteAll(lines)
}
