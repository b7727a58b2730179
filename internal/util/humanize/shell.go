package humanize

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

var plainWord = lazyregexp.New(`^[\w.,:/-]+$`)

// ShellQuote writes a text so that a shell reads it as one word, with exactly these characters.
func ShellQuote(s string) string {
	if plainWord().MatchString(s) {
		return s
	}
	// A terminal would act on unprintable characters, and a page spells them out. A backquote would
	// end the command in the text around it, and what follows could pass for a command of its own.
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError || r == '`' }) {
		var b strings.Builder
		for _, c := range []byte(s) {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
		return "$'" + b.String() + "'"
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// Command formats a command, with or without backquotes, whose first argument is a name. What
// follows the name is either flags or arguments. A name may begin with a hyphen, and must then stand
// behind the flags and "--".
func Command(format, name string, more ...any) string {
	verb, rest, _ := strings.Cut(format, "%s")
	rest = fmt.Sprintf(rest, more...)
	word := ShellQuote(name)
	switch {
	case !strings.HasPrefix(name, "-"):
		return verb + word + rest
	case strings.HasPrefix(rest, " -"):
		flags := strings.TrimSuffix(rest, "`")
		return verb + flags[1:] + " -- " + word + rest[len(flags):]
	default:
		return verb + "-- " + word + rest
	}
}
