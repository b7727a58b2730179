package humanize

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

var plainWord = lazyregexp.New(`^[\w.,:/-]+$`)

// ShellQuote quotes s so that a shell reads it as one word with exactly these characters.
func ShellQuote(s string) string {
	if plainWord().MatchString(s) {
		return s
	}
	// Use hex escapes for two kinds of characters. A terminal would interpret unprintable
	// characters, and the console displays them in another form. A backquote would end the command
	// in the surrounding message, so that the rest could be mistaken for a separate command.
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) || r == utf8.RuneError || r == '`' }) {
		var b strings.Builder
		for _, c := range []byte(s) {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
		return "$'" + b.String() + "'"
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// Command formats a command line, with or without enclosing backquotes, whose first argument is a
// name. The name is followed either by flags or by further arguments. A name that begins with a
// hyphen is placed after the flags and "--".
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
