package textfile

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

const (
	separators    = ",;\t|"
	maxTitleLines = 20
	maxHeadBytes  = 1 << 20 // of one line, while looking for the headings
)

// ErrNoHeaderRow means that no line at the top of a table names a known column.
var ErrNoHeaderRow = errors.New("the table has no header row")

// TableLayout specifies how to recognise a table's header row.
type TableLayout struct {
	// Column returns the canonical name for a trimmed heading, or "" if it is unknown.
	Column func(heading string) string
	// HeaderlessMinCells allows a table without a header row if its first line has at least this
	// many cells. With 0, a header row is required.
	HeaderlessMinCells int
}

// TableReader reads rows separated by commas, semicolons, tabs or bars. It skips a title above the
// headings, and empty rows.
type TableReader struct {
	Headings []string // as written, trimmed; nil if the table has none
	Columns  []string // the canonical name of each heading, or ""

	rows    *csv.Reader
	above   int  // lines before the first one that rows reads
	padded  bool // the headings have spaces around separators, so such spaces are not data
	warn    WarnFunc
	skipped bool // an empty row was reported
}

// Row is one row of a table. If the table has headings, the row has exactly one cell for each.
type Row struct {
	Line  int
	Cells []string
}

// NewTableReader reads the input up to and including the header row. It returns io.EOF if the input
// is empty.
func NewTableReader(r io.Reader, layout TableLayout, warn WarnFunc) (*TableReader, error) {
	in := bufio.NewReader(r)
	t := &TableReader{warn: warn}
	var titles []string
	for ; len(titles) <= maxTitleLines; t.above++ {
		line, err := readLine(in)
		if errors.Is(err, io.EOF) && len(titles) > 0 {
			break
		}
		if err != nil {
			return nil, err
		}
		if strings.Trim(line, separators+" \"\r\n") == "" || isSeparatorHint(line) {
			continue
		}
		if sep, ok := t.takeHeadings(line, layout); ok {
			t.above++
			t.startReadingRows(in, line, sep)
			return t, t.skipTitles(titles, sep)
		}
		if sep, ok := layout.separatorWithoutHeadings(line); ok && len(titles) == 0 {
			t.padded = true
			t.startReadingRows(io.MultiReader(strings.NewReader(line), in), line, sep)
			return t, nil
		}
		titles = append(titles, strings.TrimSpace(line))
	}
	return nil, fmt.Errorf("%w: the first line is %.60q", ErrNoHeaderRow, titles[0])
}

// isSeparatorHint recognises Excel's "sep=;". The headings give the same information.
func isSeparatorHint(line string) bool {
	return strings.EqualFold(strings.TrimRight(line, separators+"\r\n"), "sep=")
}

// readLine returns a line with its end: LF, CRLF or CR.
func readLine(in *bufio.Reader) (string, error) {
	var line []byte
	for len(line) < maxHeadBytes {
		c, err := in.ReadByte()
		if errors.Is(err, io.EOF) && len(line) > 0 {
			return string(line), nil
		}
		if err != nil {
			return "", err
		}
		line = append(line, c)
		switch c {
		case 0:
			return "", errZeroBytes
		case '\n':
			return string(line), nil
		case '\r':
			if next, _ := in.Peek(1); string(next) != "\n" {
				return string(line), nil
			}
		}
	}
	return "", fmt.Errorf("%w: one of the first lines is longer than %d bytes", ErrNoHeaderRow, maxHeadBytes)
}

// split returns the trimmed cells of one line, without empty ones at the end.
func split(line string, sep rune) []string {
	r := csv.NewReader(strings.NewReader(line))
	r.Comma, r.LazyQuotes, r.TrimLeadingSpace = sep, true, sep != '\t'
	cells, _ := r.Read() // a malformed line has no cells
	trimAll(cells)
	return dropEmptyTail(cells, 0)
}

func trimAll(cells []string) {
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
}

func dropEmptyTail(cells []string, keep int) []string {
	for len(cells) > keep && strings.TrimSpace(cells[len(cells)-1]) == "" {
		cells = cells[:len(cells)-1]
	}
	return cells
}

// takeHeadings accepts a line as the headings if it has known names and no number. It picks the separator that yields the
// most known names. The number check keeps a data row such as "group,topic,0,5" from being taken for headings.
func (t *TableReader) takeHeadings(line string, layout TableLayout) (sep rune, ok bool) {
	most := 0
	for _, candidate := range separators {
		cells := split(line, candidate)
		columns, known := make([]string, len(cells)), 0
		for i, cell := range cells {
			if columns[i] = layout.Column(cell); columns[i] != "" {
				known++
			}
		}
		if known > most && !slices.ContainsFunc(cells, isNumber) {
			most, sep, t.Headings, t.Columns = known, candidate, cells, columns
			t.padded = strings.Contains(line, string(sep)+" ") || strings.Contains(line, " "+string(sep))
		}
	}
	return sep, most > 0
}

func isNumber(cell string) bool { return cell != "" && strings.Trim(cell, "0123456789") == "" }

func (l TableLayout) separatorWithoutHeadings(line string) (rune, bool) {
	for _, sep := range separators {
		if l.HeaderlessMinCells > 0 && len(split(line, sep)) >= l.HeaderlessMinCells {
			return sep, true
		}
	}
	return 0, false
}

func (t *TableReader) startReadingRows(in io.Reader, firstLine string, sep rune) {
	if strings.HasSuffix(firstLine, "\r") {
		in = crToLF{in}
	}
	t.rows = csv.NewReader(in)
	t.rows.Comma, t.rows.FieldsPerRecord, t.rows.TrimLeadingSpace = sep, -1, t.padded && sep != '\t'
}

// crToLF converts the line ends of Excel's "CSV (Macintosh)".
type crToLF struct{ io.Reader }

func (r crToLF) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	for i, c := range p[:n] {
		if c == '\r' {
			p[i] = '\n'
		}
	}
	return n, err
}

// skipTitles skips the lines above the header row. It returns an error for a line that has enough
// cells to be data.
func (t *TableReader) skipTitles(titles []string, sep rune) error {
	for _, title := range titles {
		if len(split(title, sep)) >= max(2, len(t.Headings)) {
			return fmt.Errorf("%.60q looks like a data row, but is above the header row (line %d)", title, t.above)
		}
		t.warn("skipped %.60q above the header row", title)
	}
	return nil
}

// Next returns the next row that is not empty, or io.EOF.
func (t *TableReader) Next() (Row, error) {
	for {
		cells, err := t.rows.Read()
		if bad, ok := errors.AsType[*csv.ParseError](err); ok {
			return Row{}, fmt.Errorf(`line %d: unbalanced quotes; put the whole cell in quotes and write "" for a quote inside it`, t.above+bad.StartLine)
		}
		if err != nil {
			return Row{}, err
		}
		line, _ := t.rows.FieldPos(0)
		row := Row{Line: t.above + line, Cells: dropEmptyTail(cells, len(t.Headings))}
		if len(dropEmptyTail(cells, 0)) == 0 {
			if !t.skipped {
				t.warn("skipped empty rows, starting at line %d", row.Line)
			}
			t.skipped = true
			continue
		}
		if t.padded {
			trimAll(row.Cells)
		}
		if t.Headings != nil && len(row.Cells) != len(t.Headings) {
			return Row{}, fmt.Errorf("line %d: expected %d cells separated by %q as in the header row, found %d",
				row.Line, len(t.Headings), t.rows.Comma, len(row.Cells))
		}
		return row, nil
	}
}

// IsRepeatedHeader reports whether a row is the headings again, as in two files joined together.
func (t *TableReader) IsRepeatedHeader(r Row) bool { return slices.Equal(r.Cells, t.Headings) }

// IsTotal reports whether a row is labelled like the sum under a spreadsheet's table.
func (r Row) IsTotal() bool {
	label := strings.Trim(r.Cells[0], " :")
	return slices.ContainsFunc([]string{"total", "totals", "grand total", "sum"}, func(w string) bool { return strings.EqualFold(w, label) })
}

// ParseInteger parses an integer in a table cell. It rejects separators and exponents: 1.200 is
// ambiguous, and 1.2E+11 has lost digits.
func ParseInteger[T int32 | int64](cell string) (T, error) {
	n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(cell), ".0"), 10, 64)
	if errors.Is(err, strconv.ErrRange) || int64(T(n)) != n {
		return 0, fmt.Errorf("%.40s is too large", cell)
	}
	if err != nil {
		return 0, fmt.Errorf("expected a whole number (digits only), found %.40q", cell)
	}
	return T(n), nil
}
