// Package textfile reads tables, JSON and YAML in the forms in which editors, Windows programs and
// spreadsheets save them. A file either gives the same result as its plain UTF-8 form, or fails
// with the line number and the cause. Error messages never mention Go types.
package textfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// WarnFunc reports input that was skipped or looks unintended.
type WarnFunc func(format string, args ...any)

var (
	errZeroBytes = errors.New("the text contains NUL bytes; save it as UTF-8")
	// ErrNotUTF8 is returned for text in a legacy encoding.
	ErrNotUTF8 = errors.New("the text is not UTF-8; save it as UTF-8")
)

// toUTF8 drops a byte order mark, and converts UTF-16 that has one to UTF-8. All other bytes pass
// unchanged.
func toUTF8() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// ToUTF8 drops a byte order mark, and converts UTF-16 that has one. Without a byte order mark it
// returns b itself, so that a request body is not copied.
func ToUTF8(b []byte) []byte {
	if !HasByteOrderMark(b) {
		return b
	}
	text, _, _ := transform.Bytes(toUTF8(), b) // invalid UTF-16 becomes U+FFFD, not an error
	return text
}

// maxBOMBytes is the length of the longest byte order mark.
const maxBOMBytes = 3

// HasByteOrderMark reports whether b begins with a byte order mark, in which case ToUTF8 changes
// it.
func HasByteOrderMark(b []byte) bool {
	head := b[:min(len(b), maxBOMBytes)]
	text, _, _ := transform.Bytes(toUTF8(), head) // see ToUTF8
	return !bytes.Equal(text, head)
}

// DecodeText is ToUTF8 for a text file. It rejects NUL bytes, which indicate UTF-16 without a byte
// order mark, or a binary file.
func DecodeText(b []byte) ([]byte, error) {
	text := ToUTF8(b)
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errZeroBytes
	}
	return text, nil
}

// NewUTF8Reader is ToUTF8 for a stream. It returns each line as soon as the line has arrived.
func NewUTF8Reader(r io.Reader) io.Reader {
	return transform.NewReader(bufio.NewReaderSize(r, 64<<10), &shortFirstLine{Transformer: toUTF8()})
}

// shortFirstLine flushes a first line that is shorter than a byte order mark. BOMOverride would
// withhold it until more input arrives, which may be never on a terminal or an open pipe.
type shortFirstLine struct {
	transform.Transformer
	started bool
}

func (t *shortFirstLine) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	flush := !t.started && len(src) < maxBOMBytes && bytes.ContainsAny(src, "\r\n")
	nDst, nSrc, err = t.Transformer.Transform(dst, src, atEOF || flush)
	t.started = t.started || nSrc > 0
	return nDst, nSrc, err
}
