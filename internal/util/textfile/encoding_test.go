package textfile

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding/unicode"
)

func TestInputIsUnchangedWithoutLeadingByteOrderMark(t *testing.T) {
	const text = "\nü😀\r\n\n"
	for in, want := range map[string]string{
		"": "", "a": "a", "\xef\xbb": "\xef\xbb", "\xff\n\xfe\x00": "\xff\n\xfe\x00", "a\n\ufeff": "a\n\ufeff",
		"\n\xff\xfe": "\n\xff\xfe", "\ufeff": "", "\xff\xfe": "", "\ufeff\ufeff\xfc": "\ufeff\xfc",
		utf16(unicode.LittleEndian, text): text, utf16(unicode.BigEndian, text): text,
	} {
		streamed, err := io.ReadAll(NewUTF8Reader(iotest.OneByteReader(strings.NewReader(in))))
		if whole := ToUTF8([]byte(in)); err != nil || string(streamed) != want || string(whole) != want {
			t.Errorf("%q: %q and %q, %v; want %q", in, streamed, whole, err, want)
		}
	}
}

// openPipe records a read that would block, because nothing more has been written.
type openPipe struct{ blocked bool }

func (p *openPipe) Read([]byte) (int, error) {
	p.blocked = true
	return 0, errors.New("blocked")
}

func TestReaderReturnsShortFirstLineWithoutBlocking(t *testing.T) {
	for _, line := range []string{"\n", "a\n", "\r\n", "\xff\n"} {
		pipe, got := new(openPipe), make([]byte, len(line))
		in := NewUTF8Reader(io.MultiReader(iotest.OneByteReader(strings.NewReader(line)), pipe))
		if _, err := io.ReadFull(in, got); err != nil || pipe.blocked || string(got) != line {
			t.Errorf("%q: %q, %v, blocked: %t", line, got, err, pipe.blocked)
		}
	}
}
