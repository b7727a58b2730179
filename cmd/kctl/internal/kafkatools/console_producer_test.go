package kafkatools

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
)

func TestConsoleProducerSplitsLinesLikeJava(t *testing.T) {
	long := strings.Repeat("x", 4095)
	for text, want := range map[string]string{
		"a\rb\r": "a|b|", "a\r\nb\n\rc": "a|b||c|", "\r\r\n\n": "|||", "a\r\n": "a|", long + "\r\nb": long + "|b|",
		"a\n\ufeffb": "a|\ufeffb|",
	} {
		for _, in := range []io.Reader{strings.NewReader(text), iotest.OneByteReader(strings.NewReader(text))} {
			s, _, said := clitest.NewSession("", nil)
			read, got := newConsoleReader(in, properties{}, s), ""
			for r, err := read.next(1); err == nil; r, err = read.next(1) {
				got += string(r.Value) + "|"
			}
			if got != want || strings.Contains(said.String(), "byte order mark") != strings.Contains(text, "\ufeff") {
				t.Errorf("%q gives %q, want %q; %s", text, got, want, said)
			}
		}
	}
}
