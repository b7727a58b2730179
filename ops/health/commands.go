package health

import (
	"regexp"

	"github.com/karstlog/karst/internal/humanize"
)

// People paste the commands in a finding's fix, and scripts run them. So a command contains every
// value that is known, and has a placeholder in capitals only where the user must choose. A command
// needs no terminal: if it would ask for confirmation, its last flag is --yes, and the fix says
// what is lost by running it. The tests in test/advice run the commands as they are printed.

// onlyTopic returns the pattern for a mirror command's --topics that matches exactly one topic.
func onlyTopic(name string) string { return humanize.ShellQuote(regexp.QuoteMeta(name)) }
