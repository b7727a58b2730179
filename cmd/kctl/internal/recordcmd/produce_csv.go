package recordcmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/textfile"
)

const (
	headerColumn      = "header."
	wantRecordColumns = "valid columns are key, value, partition, timestamp, headers and header.NAME; use --input " +
		"lines to send each line unchanged"
)

// tableSource reads CSV input whose header row names the columns: key, value, partition, timestamp,
// headers (as JSON), or header.NAME for a single header. An empty key or value cell means an empty
// string, not null. Any other empty cell is ignored.
type tableSource struct {
	in    io.Reader
	warn  textfile.WarnFunc
	table *textfile.TableReader // nil before the first record
	line  int

	keysOnly, defaultKey bool // as in recordops.Encoder
}

func (s *tableSource) Line() int { return s.line }

func recordColumn(heading string) string {
	if n := len(headerColumn); len(heading) >= n && strings.EqualFold(heading[:n], headerColumn) {
		return headerColumn + heading[n:]
	}
	switch name := strings.ToLower(heading); name {
	case "key", "value", "partition", "timestamp", "headers", "topic", "offset", "epoch": // the last three come from consume
		return name
	}
	return ""
}

func (s *tableSource) readHeadings() (err error) {
	s.table, err = textfile.NewTableReader(s.in, textfile.TableLayout{Column: recordColumn}, s.warn)
	if errors.Is(err, textfile.ErrNoHeaderRow) {
		return fmt.Errorf("%w; %s", err, wantRecordColumns)
	}
	if err != nil {
		return err
	}
	for i, name := range s.table.Columns {
		if name == "" {
			return fmt.Errorf("unknown column %q; %s", s.table.Headings[i], wantRecordColumns)
		}
		if !strings.HasPrefix(name, "header") && slices.Index(s.table.Columns, name) < i {
			return fmt.Errorf("column %s appears twice", name)
		}
	}
	hasKeys := s.defaultKey || slices.Contains(s.table.Columns, "key")
	if hasKeys && !s.keysOnly && !slices.Contains(s.table.Columns, "value") {
		return errors.New("the input has no value column; if you meant to delete these keys, add --tombstone")
	}
	return nil
}

func (s *tableSource) Next() (*kgo.Record, error) {
	if s.table == nil {
		if err := s.readHeadings(); err != nil {
			return nil, endOrUsage(err)
		}
	}
	row, err := s.table.Next()
	if err != nil {
		return nil, endOrUsage(err)
	}
	// A row that looks like a total or like repeated headings is still produced, because any text
	// is a valid key.
	if row.IsTotal() || s.table.IsRepeatedHeader(row) {
		s.warn("line %d looks like a totals or header row, but is sent as a record", row.Line)
	}
	recordio.WarnOfByteOrderMark([]byte(row.Cells[0]), row.Line, s.warn)
	r := &kgo.Record{Partition: -1}
	s.line = row.Line
	for i, cell := range row.Cells {
		if !utf8.ValidString(cell) {
			s.warn("line %d is not valid UTF-8; its bytes are sent unchanged", row.Line)
		}
		if err := setField(r, s.table.Columns[i], cell); err != nil {
			return nil, exit.Usagef("line %d, column %s: %s", row.Line, s.table.Headings[i], err)
		}
	}
	recordops.WarnOfWrongTimestampUnit(r.Timestamp, s.warn)
	return r, nil
}

func setField(r *kgo.Record, column, cell string) (err error) {
	switch {
	case column == "key":
		r.Key = []byte(cell)
	case column == "value":
		r.Value = []byte(cell)
	case cell == "":
	case column == "partition":
		r.Partition, err = textfile.ParseInteger[int32](cell)
	case column == "timestamp":
		r.Timestamp, err = recordops.ParseRecordTimestamp(strings.TrimSpace(cell))
	case column == "headers":
		err = recordops.AddHeadersFromJSON(r, []byte(cell))
	case strings.HasPrefix(column, headerColumn):
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: column[len(headerColumn):], Value: []byte(cell)})
	}
	return err
}
