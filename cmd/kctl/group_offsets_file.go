package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/textfile"
)

// savedOffset is a line of an export.
type savedOffset struct {
	Group       string `json:"group"`
	Topic       string `json:"topic" required:"true"`
	Partition   int32  `json:"partition" required:"true"`
	Offset      int64  `json:"offset" required:"true"`
	LeaderEpoch int32  `json:"leader_epoch"`
	Metadata    string `json:"metadata"`
	line        int
}

func (o savedOffset) place() topicPartition { return topicPartition{o.Topic, o.Partition} }

// savedColumns are in the order of `group export -o csv`. Kafka's tool writes the first four, or three without the group.
var savedColumns = []string{"group", "topic", "partition", "offset", "leader_epoch", "metadata"}

const wantOffsets = "want topic,partition,offset or group,topic,partition,offset"

// offsetsFile holds saved offsets by group; "" has the rows that name none.
type offsetsFile map[string][]savedOffset

func (s *session) readOffsets(file string) (offsetsFile, error) {
	text, err := s.readText(file)
	if err != nil {
		return nil, err
	}
	rows, err := parseOffsets(text, s.warnAbout(file))
	if err != nil {
		return nil, badInput(file, err)
	}
	if len(rows) == 0 {
		return nil, usage("%s has no offsets", inputName(file))
	}
	out := offsetsFile{}
	for _, r := range rows {
		out[r.Group] = append(out[r.Group], r)
	}
	return out, nil
}

// of returns the offsets for a group: its own rows if the file names it, else all rows, which makes it a copy.
// Two different offsets for one partition are an error.
func (f offsetsFile) of(group string) (map[topicPartition]savedOffset, error) {
	sources := []string{"", group}
	if f[group] == nil {
		sources = sortedKeys(f)
	}
	out := map[topicPartition]savedOffset{}
	for _, source := range sources {
		for _, r := range f[source] {
			if old, twice := out[r.place()]; twice && old.Offset != r.Offset {
				return nil, usage("lines %d and %d give group %s two offsets for %s: %d and %d", old.line, r.line, group, r.place(), old.Offset, r.Offset)
			}
			out[r.place()] = r
		}
	}
	return out, nil
}

// parseOffsets reads JSON objects, or a table with or without headings.
func parseOffsets(text []byte, warn textfile.Warn) ([]savedOffset, error) {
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
			return nil, fmt.Errorf("line %d: want a topic, and a partition and an offset of 0 or more", r.line)
		}
	}
	return rows, nil
}

// parseOffsetObjects returns io.EOF after a complete input, as does parseOffsetTable.
func parseOffsetObjects(in io.Reader, warn textfile.Warn) (out []savedOffset, _ error) {
	for objects := textfile.NewObjects(in, maxInputFile); ; {
		raw, err := objects.Next()
		if err != nil {
			return out, err
		}
		o := savedOffset{LeaderEpoch: -1, line: objects.Line()}
		if err := textfile.JSON(raw, o.line, &o, warn); err != nil {
			return nil, err
		}
		out = append(out, o)
	}
}

func parseOffsetTable(in io.Reader, warn textfile.Warn) (out []savedOffset, _ error) {
	table, err := textfile.NewTable(in, textfile.Layout{Column: offsetColumn, BareCells: 3}, warn)
	if errors.Is(err, textfile.ErrNoHeadings) {
		return nil, fmt.Errorf("%w; %s", err, wantOffsets)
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
			warn("skipped the total in line %d", row.Line)
		case table.RepeatsHeadings(row):
		case err != nil:
			return nil, fmt.Errorf("line %d: %w", row.Line, err)
		default:
			out = append(out, o)
		}
	}
}

// offsetColumn also knows the headings of kctl's and Kafka's tables.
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

func checkOffsetHeadings(t *textfile.Table, warn textfile.Warn) error {
	for _, name := range []string{"topic", "partition", "offset"} {
		if !slices.Contains(t.Columns, name) {
			return fmt.Errorf("the headings %q have no column %s; %s", t.Headings, name, wantOffsets)
		}
	}
	var ignored []string
	for i, name := range t.Columns {
		if name == "" {
			ignored = append(ignored, t.Headings[i])
		} else if slices.Index(t.Columns, name) < i {
			return fmt.Errorf("two columns hold the %s", name)
		}
	}
	if len(ignored) > 0 {
		warn("ignored the columns %q", ignored)
	}
	return nil
}

func offsetOfRow(columns []string, row textfile.Row) (savedOffset, error) {
	o := savedOffset{LeaderEpoch: -1, line: row.Line}
	if n := len(row.Cells); columns == nil {
		if n < 3 || n > len(savedColumns) {
			return o, errors.New(wantOffsets)
		}
		if columns = savedColumns; n == 3 {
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
			o.Partition, err = wholeNumber[int32](cell)
		case "offset":
			o.Offset, err = wholeNumber[int64](cell)
		case "leader_epoch":
			o.LeaderEpoch, err = wholeNumber[int32](first(cell, "-1"))
		case "metadata":
			o.Metadata = cell
		}
		if err != nil {
			return o, fmt.Errorf("%s: %w", columns[i], err)
		}
	}
	return o, nil
}

// wholeNumber refuses separators and exponents: 1.200 is ambiguous, and 1.2E+11 has lost digits.
func wholeNumber[T int32 | int64](cell string) (T, error) {
	n, err := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(cell), ".0"), 10, 64)
	if errors.Is(err, strconv.ErrRange) || int64(T(n)) != n {
		return 0, fmt.Errorf("%.40s is too large", cell)
	}
	if err != nil {
		return 0, fmt.Errorf("want a whole number in digits only, found %.40q", cell)
	}
	return T(n), nil
}
