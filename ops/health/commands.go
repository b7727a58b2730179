package health

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/karstlog/karst/internal/humanize"
)

// People paste the commands of a fix, and scripts run them. So a command has every value that is
// known, and a word in capitals only where the user must choose. It needs no terminal: one that
// would ask has --yes, as its last flag, and the fix says what it gives up. The tests in
// test/advice run them as they are printed.

// commandOn formats a command, with or without backquotes, whose first argument is the name of a
// topic or a mirror. What follows the name is either flags or arguments. A name may begin with a
// hyphen, and must then stand behind the flags and "--".
func commandOn(format, name string, more ...any) string {
	verb, rest, _ := strings.Cut(format, "%s")
	rest = fmt.Sprintf(rest, more...)
	word := humanize.ShellWord(name)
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

// onlyTopic is the value of a mirror's --topics, which takes patterns, for exactly one topic.
func onlyTopic(name string) string { return humanize.ShellWord(regexp.QuoteMeta(name)) }
