package dirstate

import (
	"errors"
	"fmt"
	"strings"

	"github.com/karstlog/karst/storage/files"
)

// seal puts a line with a CRC-32C of all before it behind a text, unseal checks it and takes it off.
func seal(text string) []byte {
	return fmt.Appendf(nil, "%scrc %08x\n", text, files.Checksum([]byte(text)))
}

func unseal(b []byte) (string, error) {
	const tail = len("crc 01234567\n")
	if len(b) < tail {
		return "", errors.New("no checksum")
	}
	text := string(b[:len(b)-tail])
	if string(seal(text)) != string(b) {
		return "", errors.New("checksum does not match")
	}
	return text, nil
}

// sealedFields takes lines of a keyword and its value off a text, in order. The first error stays.
type sealedFields struct {
	rest string
	err  error
}

func (f *sealedFields) word(key string, take func(string) error) {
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
		return fmt.Errorf("%.40q instead of %q", got, want)
	}
	return nil
}
