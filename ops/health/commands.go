package health

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/karstlog/karst/internal/humanize"
)

// People paste the commands in a finding's fix, and scripts run them. So a command contains every
// value that is known, and has a placeholder in capitals only where the user must choose. A command
// needs no terminal: if it would ask for confirmation, its last flag is --yes, and the fix says
// what is lost by running it. The tests in test/advice run the commands as they are printed.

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

// onlyTopic returns the pattern for a mirror command's --topics that matches exactly one topic.
func onlyTopic(name string) string { return humanize.ShellWord(regexp.QuoteMeta(name)) }
