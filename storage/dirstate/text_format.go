package dirstate

import (
	"errors"
	"fmt"
	"strings"

	"github.com/karstlog/karst/storage/files"
)

// withChecksum appends a line with the CRC-32C of text.
func withChecksum(text string) []byte {
	return fmt.Appendf(nil, "%scrc %08x\n", text, files.Checksum([]byte(text)))
}

// verifyChecksum checks the last line, which withChecksum has added, and returns the text before
// it.
func verifyChecksum(b []byte) (string, error) {
	const tail = len("crc 01234567\n")
	if len(b) < tail {
		return "", errors.New("the file is too short to have a checksum")
	}
	text := string(b[:len(b)-tail])
	if string(withChecksum(text)) != string(b) {
		return "", errors.New("checksum does not match")
	}
	return text, nil
}

// lineParser parses lines that each have a keyword and a value, in a fixed order. It keeps the
// first error.
type lineParser struct {
	rest string
	err  error
}

func (f *lineParser) field(key string, take func(string) error) {
	if f.err != nil {
		return
	}
	line, rest, _ := strings.Cut(f.rest, "\n")
	f.rest = rest
	k, v, _ := strings.Cut(line, " ")
	if f.err = expect(k, key); f.err == nil {
		f.err = take(v)
	}
}

func expect(got, want string) error {
	if got != want {
		return fmt.Errorf("found %.40q, expected %q", got, want)
	}
	return nil
}
