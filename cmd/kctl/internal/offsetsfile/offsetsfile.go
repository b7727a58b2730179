// Package offsetsfile reads files of saved group offsets, in the JSON and CSV formats that `kctl
// group export`, Kafka's tools and spreadsheets write.
package offsetsfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/util/textfile"
)

// savedColumns lists the columns in the order of `group export -o csv`. Kafka's tool writes only
// the first four columns, or three of them without the group.
var savedColumns = []string{"group", "topic", "partition", "offset", "leader_epoch", "metadata"}

const expectedColumnsText = "expected topic,partition,offset or group,topic,partition,offset"

func Read(s *ui.Session, file string) (groupops.OffsetsFile, error) {
	text, err := s.ReadText(file)
	if err != nil {
		return nil, err
	}
	rows, err := parseOffsets(text, s.WarnFuncFor(file))
	if err != nil {
		return nil, ui.InputError(file, ui.ExplainIfKafkaToolOutput(text, err))
	}
	if len(rows) == 0 {
		return nil, exit.Usagef("%s contains no offsets", ui.InputDisplayName(file))
	}
	out := groupops.OffsetsFile{}
	for _, r := range rows {
		out[r.Group] = append(out[r.Group], r)
	}
	return out, nil
}

// parseOffsets reads JSON objects, or a table with or without headings.
func parseOffsets(text []byte, warn textfile.WarnFunc) ([]groupops.SavedOffset, error) {
	if !utf8.Valid(text) {
		return nil, textfile.ErrNotUTF8
	}
	parse := parseOffsetTable
	if bytes.HasPrefix(bytes.TrimLeft(text, "[ \t\r\n"), []byte("{")) {
		parse = parseOffsetObjects
	}
	rows, err := parse(bytes.NewReader(text), warn)
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	for _, r := range rows {
		if r.Topic == "" || r.Partition < 0 || r.Offset < 0 {
			return nil, fmt.Errorf("line %d: expected a topic, a non-negative partition and a non-negative offset", r.Line)
		}
	}
	return rows, nil
}

// parseOffsetObjects returns io.EOF after a complete input, as does parseOffsetTable.
func parseOffsetObjects(in io.Reader, warn textfile.WarnFunc) (out []groupops.SavedOffset, _ error) {
	for objects := textfile.NewJSONObjectReader(in, ui.MaxInputFileBytes); ; {
		raw, err := objects.Next()
		if err != nil {
			return out, err
		}
		o := groupops.SavedOffset{LeaderEpoch: -1, Line: objects.Line()}
		if err := textfile.DecodeJSONDocument(raw, o.Line, &o, warn); err != nil {
			return nil, err
		}
		out = append(out, o)
	}
}

func parseOffsetTable(in io.Reader, warn textfile.WarnFunc) (out []groupops.SavedOffset, _ error) {
	table, err := textfile.NewTableReader(in, textfile.TableLayout{Column: offsetColumn, HeaderlessMinCells: 3}, warn)
	if errors.Is(err, textfile.ErrNoHeaderRow) {
		return nil, fmt.Errorf("%w; %s", err, expectedColumnsText)
	}
	if err == nil && table.Headings != nil {
		err = checkOffsetHeadings(table, warn)
	}
	if err != nil {
		return nil, err
	}
	for {
		row, err := table.Next()
		if err != nil {
			return out, err
		}
		o, err := offsetOfRow(table.Columns, row)
		switch {
		case row.IsTotal() && len(row.Cells) > 1 && row.Cells[1] == "":
			warn("skipped the totals row on line %d", row.Line)
		case table.IsRepeatedHeader(row):
		case err != nil:
			return nil, fmt.Errorf("line %d: %w", row.Line, err)
		default:
			out = append(out, o)
		}
	}
}

// offsetColumn returns the column name for a heading, or "" if the heading is unknown. It also
// recognizes the headings in the tables that kctl and Kafka's tools print.
func offsetColumn(heading string) string {
	switch name := strings.NewReplacer(" ", "_", "-", "_", ".", "_").Replace(strings.ToLower(heading)); {
	case name == "group_id" || name == "consumer_group":
		return "group"
	case name == "current_offset" || name == "new_offset" || name == "committed":
		return "offset"
	case slices.Contains(savedColumns, name):
		return name
	}
	return ""
}

func checkOffsetHeadings(t *textfile.TableReader, warn textfile.WarnFunc) error {
	for _, name := range []string{"topic", "partition", "offset"} {
		if !slices.Contains(t.Columns, name) {
			return fmt.Errorf("the header row %q has no %s column; %s", t.Headings, name, expectedColumnsText)
		}
	}
	var ignored []string
	for i, name := range t.Columns {
		if name == "" {
			ignored = append(ignored, t.Headings[i])
		} else if slices.Index(t.Columns, name) < i {
			return fmt.Errorf("the table has more than one %s column", name)
		}
	}
	if len(ignored) > 0 {
		warn("ignored the columns %q", ignored)
	}
	return nil
}

func offsetOfRow(columns []string, row textfile.Row) (groupops.SavedOffset, error) {
	o := groupops.SavedOffset{LeaderEpoch: -1, Line: row.Line}
	n := len(row.Cells)
	if columns == nil {
		if n < 3 || n > len(savedColumns) {
			return o, errors.New(expectedColumnsText)
		}
		columns = savedColumns
		if n == 3 {
			columns = savedColumns[1:]
		}
	}
	var err error
	for i, cell := range row.Cells {
		switch columns[i] {
		case "group":
			o.Group = strings.TrimSpace(cell)
		case "topic":
			o.Topic = strings.TrimSpace(cell)
		case "partition":
			o.Partition, err = textfile.ParseInteger[int32](cell)
		case "offset":
			o.Offset, err = textfile.ParseInteger[int64](cell)
		case "leader_epoch":
			o.LeaderEpoch, err = textfile.ParseInteger[int32](cmp.Or(cell, "-1"))
		case "metadata":
			o.Metadata = cell
		}
		if err != nil {
			return o, fmt.Errorf("%s: %w", columns[i], err)
		}
	}
	return o, nil
}
