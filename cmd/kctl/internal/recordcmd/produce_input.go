package recordcmd

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/textfile"
)

// source yields the records of the input until io.EOF. A record's Partition is -1 if the input
// names no partition.
type source interface {
	Next() (*kgo.Record, error)
}

// sourceFunc adapts a function to the interface source.
type sourceFunc func() (*kgo.Record, error)

func (f sourceFunc) Next() (*kgo.Record, error) { return f() }

// newSource reads the input in the given form.
func newSource(form string, r io.Reader, warn textfile.WarnFunc) (source, error) {
	br := bufio.NewReaderSize(r, 64<<10)
	name, arg, _ := strings.Cut(form, ":")
	switch name {
	case "", "lines":
		return &lineSource{in: bufio.NewReaderSize(textfile.NewUTF8Reader(br), 64<<10), warn: warn}, nil
	case "nul":
		return valuesOf(func() ([]byte, error) { return readDelimited(br, 0) }), nil
	case "raw":
		return rawSource(br), nil
	case "jsonl":
		objects := textfile.NewJSONObjectReader(textfile.NewUTF8Reader(br), recordio.MaxInputRecordBytes)
		return &jsonSource{objects, warn, recordops.ParseJSON}, nil
	case "csv":
		return &tableSource{in: textfile.NewUTF8Reader(br), warn: warn}, nil
	case "len32":
		return valuesOf(func() ([]byte, error) { return readLength32(br) }), nil
	case "fixed":
		n, err := units.ParseSize(arg)
		if err != nil || n < 1 || n > recordio.MaxInputRecordBytes {
			return nil, exit.Usagef("--input fixed:N: N must be a size from 1 byte to 1GiB")
		}
		return valuesOf(func() ([]byte, error) { return readFixed(br, int(n)) }), nil
	}
	known := []string{"lines", "raw", "jsonl", "csv", "nul", "fixed:N", "len32"}
	return nil, exit.Usagef("unknown --input %q; valid formats are %s%s",
		form, strings.Join(known, ", "), exit.DidYouMean(form, known))
}

func valuesOf(read func() ([]byte, error)) source {
	return sourceFunc(func() (*kgo.Record, error) {
		v, err := read()
		if err != nil {
			return nil, err
		}
		return &kgo.Record{Value: v, Partition: -1}, nil
	})
}

// readDelimited reads up to the delimiter and drops it. Non-empty data after the last delimiter is a record too.
func readDelimited(br *bufio.Reader, delimiter byte) ([]byte, error) {
	out, err := readThrough(br, delimiter)
	return bytes.TrimSuffix(out, []byte{delimiter}), err
}

// readThrough is readDelimited, but keeps the delimiter.
func readThrough(br *bufio.Reader, delimiter byte) ([]byte, error) {
	var out []byte
	for {
		part, err := br.ReadSlice(delimiter)
		if len(out)+len(part) > recordio.MaxInputRecordBytes {
			return nil, exit.Usagef("an input record is larger than %s; check that --input matches the data",
				humanize.Size(recordio.MaxInputRecordBytes))
		}
		out = append(out, part...)
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
		case err == nil, errors.Is(err, io.EOF) && len(out) > 0:
			return out, nil
		default:
			return nil, err
		}
	}
}

// rawSource is the whole input as one record.
func rawSource(r io.Reader) source {
	done := false
	return valuesOf(func() ([]byte, error) {
		if done {
			return nil, io.EOF
		}
		done = true
		v, err := io.ReadAll(io.LimitReader(r, recordio.MaxInputRecordBytes))
		return v, err
	})
}

// readLength32 reads a value with a 4-byte big-endian length prefix.
func readLength32(br *bufio.Reader) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(br, head[:]); err != nil {
		return nil, explainTruncation(err)
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > recordio.MaxInputRecordBytes {
		return nil, exit.Usagef("the length prefix %d in the input is too large; check that --input matches the data", n)
	}
	return readExactly(br, int(n))
}

// readExactly reads n bytes. It allocates as data arrives, because n may be wrong.
func readExactly(r io.Reader, n int) ([]byte, error) {
	v := make([]byte, 0, min(n, 64<<10))
	b := bytes.NewBuffer(v)
	got, err := io.CopyN(b, r, int64(n))
	if err != nil && got < int64(n) {
		return nil, explainTruncation(io.ErrUnexpectedEOF)
	}
	return b.Bytes(), err
}

func readFixed(br *bufio.Reader, n int) ([]byte, error) {
	if _, err := br.Peek(1); err != nil {
		return nil, err
	}
	return readExactly(br, n)
}

func explainTruncation(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return exit.Usagef("the input ends in the middle of a record")
	}
	return err
}

// lineSource reads a value from each line. Lines end with LF or CRLF.
type lineSource struct {
	in   *bufio.Reader
	warn textfile.WarnFunc
	line int
}

func (s *lineSource) Line() int { return s.line }

func (s *lineSource) Next() (*kgo.Record, error) {
	line, err := readDelimited(s.in, '\n')
	if err != nil {
		return nil, err
	}
	line = bytes.TrimSuffix(line, []byte("\r"))
	if s.line++; s.line == 1 && bytes.ContainsRune(line, '\r') {
		s.warn(`the first line contains carriage returns; if they are line endings, use --parse '%%v\r'`)
	}
	recordio.WarnOfByteOrderMark(line, s.line, s.warn)
	return &kgo.Record{Value: line, Partition: -1}, nil
}

// jsonSource reads records as consume -o jsonl writes them.
type jsonSource struct {
	objects *textfile.JSONObjectReader
	warn    textfile.WarnFunc
	parse   func([]byte) (*kgo.Record, error)
}

func (s *jsonSource) Line() int { return s.objects.Line() }

func (s *jsonSource) Next() (*kgo.Record, error) {
	text, err := s.objects.Next()
	if err != nil {
		return nil, endOrUsage(err)
	}
	r, err := s.parse(text)
	if err != nil {
		return nil, exit.Wrap(fmt.Sprintf("line %d of the input", s.objects.Line()), err)
	}
	recordops.WarnOfWrongTimestampUnit(r.Timestamp, s.warn)
	return r, nil
}

func endOrUsage(err error) error {
	if errors.Is(err, io.EOF) {
		return io.EOF
	}
	return exit.Usagef("%s", err)
}

// repeatingSource yields every record of a source n times in a row. For a generator it yields n
// records in all. If n is 0, there is no limit.
func repeatingSource(src source, n int) source {
	if _, ok := src.(*recordio.RandomRecordGenerator); ok {
		made := 0
		return sourceFunc(func() (*kgo.Record, error) {
			if n > 0 && made >= n {
				return nil, io.EOF
			}
			made++
			return src.Next()
		})
	}
	if n == 1 {
		return src
	}
	var last *kgo.Record
	left := 0
	return sourceFunc(func() (*kgo.Record, error) {
		if left == 0 {
			r, err := src.Next()
			if err != nil {
				return nil, err
			}
			last, left = r, n
		}
		if n > 0 {
			left--
		} else {
			left = 1
		}
		clone := *last
		return &clone, nil
	})
}

// decoder returns a function that decodes a key or value from the given encoding.
func decoder(flag, encoding string) (func([]byte) ([]byte, error), error) {
	switch encoding {
	case "", "utf8", "raw":
		return func(v []byte) ([]byte, error) { return v, nil }, nil
	case "hex":
		return func(v []byte) ([]byte, error) { return hex.AppendDecode(v[:0:0], bytes.TrimSpace(v)) }, nil
	case "base64":
		return func(v []byte) ([]byte, error) { return base64.StdEncoding.AppendDecode(v[:0:0], bytes.TrimSpace(v)) }, nil
	}
	return nil, exit.Usagef("--%s %s: expected utf8, hex or base64", flag, encoding)
}
