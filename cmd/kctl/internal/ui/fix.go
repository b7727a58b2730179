package ui

import (
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/pattern"
)

var (
	// adviceWord is a word of a sentence, in which a command in backquotes counts as one.
	adviceWord = pattern.New("(`[^`]*`|[^ ])+")
	// shellWord matches one word of a shell command, including spaces between quotes.
	shellWord = pattern.New(`(\\.|'[^']*'|[^ ])+`)
)

// WrapAdvice is Wrap for advice with commands that people paste. Half a command may have another
// effect than the whole, so a command is broken only if it is longer than a line, and then with a
// backslash.
func WrapAdvice(prefix, fix string, width int) string {
	fix = Printable(fix)
	words := adviceWord().FindAllString(fix, -1)
	if strings.HasPrefix(fix, "kctl ") {
		words = []string{fix}
	}
	margin := utf8.RuneCountInString(prefix)
	var lines []string
	for _, line := range fill(words, width-margin) {
		if utf8.RuneCountInString(line) > width-margin {
			const continuation = ` \`
			parts := fill(shellWord().FindAllString(line, -1), width-margin-len(continuation))
			line = strings.Join(parts, continuation+"\n")
		}
		lines = append(lines, line)
	}
	return prefix + strings.ReplaceAll(strings.Join(lines, "\n"), "\n", "\n"+strings.Repeat(" ", margin))
}
