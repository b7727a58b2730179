package recordcmd

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/textfile"
)

// --parse uses the format language of franz-go, which rpk also uses. The franz-go reader is not
// line-oriented: it searches for a separator as far as necessary, so it would join a line without
// the separator to the next line. A text format is therefore given its input one line at a time.
//
// If a format has several lines, an empty line could be an empty field, or a gap that an editor has
// left. A wrong guess shifts all later fields and writes tombstones, so such a line is an error.

var (
	// lineEnds normalizes every line ending in a format to LF.
	lineEnds = strings.NewReplacer(`\\`, `\\`, `\r\n`, "\n", "\r\n", "\n", `\n`, "\n", `\x0a`, "\n", `\x0A`, "\n")
	// withoutLiterals hides the escapes that could be taken for the start of a verb.
	withoutLiterals = strings.NewReplacer(`\\`, "_", "%%", "_")
	regexpVerb      = lazyregexp.New(`(?s)\{re\W.*?[^\w,]\}`)
	binaryFormat    = lazyregexp.New(`%[KVT]|%\w\{(big|little|byte)|\\x00`)
	endlessFormat   = lazyregexp.New(`%[kvt](\{\w*\})?$`)
	onlyVerbs       = lazyregexp.New(`^(%\w(\{[^}]*\})?)*$`)
)

// parseSource parses the input by a format. It accepts kcat's %s for the value too.
func parseSource(format string, r io.Reader, warn textfile.WarnFunc) (source, error) {
	plain, special, _ := cutAtExtraVerb(format)
	if special != nil {
		return nil, exit.Usagef("--parse does not support the {json} modifier; use --input jsonl")
	}
	shape := regexpVerb().ReplaceAllString(withoutLiterals.Replace(lineEnds.Replace(plain)), "_")
	if _, rest, sized := strings.Cut(shape, "%T"); sized && !strings.Contains(rest, "%t") {
		return nil, exit.Usagef("--parse: %%T is the length of the topic name and must be followed by %%t; " +
			"use %%d for a timestamp")
	}
	if last := endlessFormat().FindString(shape); last != "" && !strings.Contains(shape, strings.ToUpper(last[:2])) {
		warn(`the format has no terminator, so the rest of the input is read as one record; ` +
			`end the format with \n to read lines`)
	}
	if binaryFormat().MatchString(shape) || !strings.HasSuffix(shape, "\n") {
		return parseBytes(plain, r, !binaryFormat().MatchString(shape) || strings.HasSuffix(shape, "\n"), warn)
	}
	s := &parsedLines{
		in: bufio.NewReaderSize(textfile.NewUTF8Reader(r), 64<<10), warn: warn,
		shape: strings.Split(strings.TrimSuffix(shape, "\n"), "\n"),
	}
	s.oneLine = len(s.shape) == 1
	s.allowsEmptyLines = !s.oneLine && (regexpVerb().MatchString(plain) || strings.Contains(shape, "%H"))
	var err error
	if s.records, err = kgo.NewRecordReader(s, lineEnds.Replace(plain)); err != nil {
		return nil, exit.Usagef("--parse: %s", err)
	}
	return s, nil
}

// parsedLines is a source that parses text with a format that ends in a newline.
type parsedLines struct {
	in      *bufio.Reader
	records *kgo.RecordReader
	warn    textfile.WarnFunc
	shape   []string // the lines of the format
	oneLine bool     // each record is exactly one line
	// allowsEmptyLines is set if the format itself determines which lines belong to a record, with
	// a regular expression or a header count.
	allowsEmptyLines bool

	line   int
	empty  []int  // the empty lines of the current record
	unread []byte // of the current line, which ends in LF
	sawEnd bool   // the record reader has looked past the current line, as a regular expression does
}

func (s *parsedLines) Line() int { return s.line }

func (s *parsedLines) Next() (*kgo.Record, error) {
	first := s.line + 1
	if s.oneLine || !s.allowsEmptyLines && s.shape[0] != "" {
		if err := s.skipEmptyLines(); err != nil {
			return nil, err
		}
		first = s.line
	}
	if s.sawEnd {
		s.records.SetReader(s)
		s.sawEnd = false
	}
	r := &kgo.Record{Partition: -1}
	s.empty = s.empty[:0]
	err := s.records.ReadRecordInto(r)
	if err := s.checkEmptyLines(first, r.Value); err != nil {
		return nil, err
	}
	switch {
	case !s.allowsEmptyLines && bytes.IndexByte(r.Key, '\n') >= 0: // the key has run into the next record
		return nil, exit.Usagef("line %d does not match --parse: the record's key would span multiple lines", first)
	case err == nil, errors.Is(err, io.EOF) && !s.oneLine:
		return r, err
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return nil, exit.Usagef("line %d does not match --parse: a field or separator is missing", s.line)
	default:
		return nil, exit.Usagef("line %d does not match --parse: %s", s.line, mismatchText(err))
	}
}

// mismatchText describes an error of the record reader without the jargon of package strconv.
func mismatchText(err error) string {
	number, ok := errors.AsType[*strconv.NumError](err)
	switch {
	case !ok:
		return err.Error()
	case errors.Is(err, strconv.ErrRange):
		return "the number " + number.Num + " is out of range"
	}
	return "expected a number for a numeric field, such as the partition (%p), offset (%o) or timestamp (%d)"
}

// skipEmptyLines goes to the first line of the next record.
func (s *parsedLines) skipEmptyLines() error {
	gap := 0
	for len(s.unread) <= 1 {
		if len(s.unread) == 1 {
			gap = cmp.Or(gap, s.line)
		}
		if err := s.nextLine(); err != nil {
			s.warnOfGap(gap)
			return err
		}
	}
	if gap > 0 && !s.oneLine && onlyVerbs().MatchString(s.shape[0]) {
		return ambiguousLine(gap)
	}
	s.warnOfGap(gap)
	return nil
}

func (s *parsedLines) warnOfGap(line int) {
	if line > 0 {
		s.warn("line %d is empty; empty lines between records are skipped", line)
	}
}

// checkEmptyLines returns an error if the current record has an ambiguous empty line. It accepts
// the empty lines that are part of the format, and those within the text of a value. first is the
// line at which the record begins.
func (s *parsedLines) checkEmptyLines(first int, value []byte) error {
	extra := len(s.empty) - countEmpty(s.shape)
	if extra <= 0 {
		return nil
	}
	i := slices.IndexFunc(s.empty, func(n int) bool { return n-first >= len(s.shape) || s.shape[n-first] != "" })
	text := strings.Trim(string(value), "\n")
	if !s.allowsEmptyLines && (text == "" || extra > countEmpty(strings.Split(text, "\n"))) {
		return ambiguousLine(s.empty[i])
	}
	s.warn("line %d is empty and is treated as part of a record, because the format spans multiple lines", s.empty[i])
	return nil
}

func countEmpty(lines []string) (n int) {
	for _, line := range lines {
		if line == "" {
			n++
		}
	}
	return n
}

func ambiguousLine(line int) error {
	return exit.Usagef("line %d is empty, and could be either an empty field or a separator between records; remove "+
		"the line, or allow empty fields with a regular expression in --parse, such as %%v{re#.*#}", line)
}

// Read implements io.Reader for the franz-go record reader.
func (s *parsedLines) Read(p []byte) (int, error) {
	if len(s.unread) == 0 {
		if s.oneLine {
			s.sawEnd = true
			return 0, io.EOF
		}
		if err := s.nextLine(); err != nil {
			return 0, err
		}
		if len(s.unread) == 1 {
			s.empty = append(s.empty, s.line)
		}
	}
	n := copy(p, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

func (s *parsedLines) nextLine() error {
	line, err := readThrough(s.in, '\n')
	if err != nil {
		return err
	}
	s.line++
	line, ended := bytes.CutSuffix(line, []byte("\n"))
	line = bytes.TrimSuffix(line, []byte("\r"))
	if !ended && bytes.ContainsRune(line, '\r') {
		return exit.Usagef(`line %d contains carriage returns but no newline; `+
			`if they are line endings, end the --parse format with \r`, s.line)
	}
	recordio.WarnOfByteOrderMark(line, s.line, s.warn)
	if !s.oneLine && len(line) > 0 && len(bytes.TrimSpace(line)) == 0 {
		s.warn("line %d contains only whitespace and is treated as part of a record; if it is meant to separate "+
			"records, all later fields will be shifted", s.line)
	}
	s.unread = append(line, '\n')
	return nil
}

// parseBytes returns a source that parses binary input with a format, preserving every byte.
func parseBytes(format string, r io.Reader, mayBeText bool, warn textfile.WarnFunc) (source, error) {
	br := bufio.NewReader(r)
	records, err := kgo.NewRecordReader(br, format)
	if err != nil {
		return nil, exit.Usagef("--parse: %s", err)
	}
	return sourceFunc(func() (*kgo.Record, error) {
		if mayBeText && isWindowsText(br) {
			warn("the input contains a byte order mark or carriage returns, which this --parse format does not remove")
		}
		mayBeText = false
		rec := &kgo.Record{Partition: -1}
		err := records.ReadRecordInto(rec)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, exit.Usagef("the input does not match --parse: %s", mismatchText(err))
		}
		return rec, err
	}), nil
}

// isWindowsText looks for a byte order mark or CRLF in the input that has arrived so far.
func isWindowsText(br *bufio.Reader) bool {
	_, _ = br.Peek(1) // the next read reports an error again
	head, _ := br.Peek(br.Buffered())
	return bytes.HasPrefix(head, []byte("\ufeff")) || bytes.HasPrefix(head, []byte("\xff\xfe")) ||
		bytes.Contains(head, []byte("\r\n"))
}
