package ui

import (
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/pattern"
)

var (
	// fixWord is a word of a sentence, in which a command in backquotes counts as one.
	fixWord = pattern.Lazy("(`[^`]*`|[^ ])+")
	// shellWord matches one word of a shell command, including spaces between quotes.
	shellWord = pattern.Lazy(`(\\.|'[^']*'|[^ ])+`)
)

// WrapFix is Wrap for advice with commands that people paste. Half a command may have another
// effect than the whole, so a command is broken only if it is longer than a line, and then with a
// backslash.
func WrapFix(prefix, fix string, width int) string {
	fix = Printable(fix)
	words := fixWord().FindAllString(fix, -1)
	if strings.HasPrefix(fix, "kctl ") {
		words = []string{fix}
	}
	margin := utf8.RuneCountInString(prefix)
	var lines []string
	for _, line := range fill(words, width-margin) {
		if utf8.RuneCountInString(line) > width-margin {
			const goesOn = ` \`
			parts := fill(shellWord().FindAllString(line, -1), width-margin-len(goesOn))
			line = strings.Join(parts, goesOn+"\n")
		}
		lines = append(lines, line)
	}
	return prefix + strings.ReplaceAll(strings.Join(lines, "\n"), "\n", "\n"+strings.Repeat(" ", margin))
}
