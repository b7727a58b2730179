package humanize

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/pattern"
)

var plainWord = pattern.Lazy(`^[\w.,:/-]+$`)

// ShellWord writes a text so that a shell reads it as one word, with exactly these characters.
func ShellWord(s string) string {
	if plainWord().MatchString(s) {
		return s
	}
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError }) {
		var b strings.Builder // a terminal would act on such characters, and a page spells them out
		for _, c := range []byte(s) {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
		return "$'" + b.String() + "'"
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
