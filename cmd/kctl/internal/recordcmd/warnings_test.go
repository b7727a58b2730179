package recordcmd

import (
	"fmt"
	"strings"
	"testing"
)

func TestInvisibleCharactersInInputCauseWarning(t *testing.T) {
	for text, want := range map[string]string{
		"a\n1\n \nb\n": "line 3 contains only whitespace", "a\n1\n\ufeffb\n2\n": "line 3 begins with a byte order mark",
	} {
		messages := ""
		src, err := parseSource(`%k\n%v\n`, strings.NewReader(text), func(format string, args ...any) {
			messages += fmt.Sprintf(format, args...)
		})
		for err == nil {
			_, err = src.Next()
		}
		if !strings.Contains(messages, want) {
			t.Errorf("%q: %q, %v; want %q", text, messages, err, want)
		}
	}
}
