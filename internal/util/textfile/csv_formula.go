package textfile

import (
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

var negativeNumber = lazyregexp.New(`^-\d+(\.\d+)?$`)

// EscapeCSVFormula prepares text for a CSV cell. It inserts an apostrophe wherever a spreadsheet
// could interpret the text as a formula. That includes the positions after a semicolon, tab or line
// break, where a spreadsheet that expects another separator starts a new cell. A number is left
// unchanged.
func EscapeCSVFormula(text string) string {
	if negativeNumber().MatchString(text) {
		return text
	}
	var b strings.Builder
	start, copied := true, 0
	for i, r := range text {
		if start && strings.ContainsRune("=+-@＝＋－＠", r) {
			b.WriteString(text[copied:i] + "'")
			copied = i
		}
		start = strings.ContainsRune(";\t\r\n", r) || start && (r <= ' ' || r == '"')
	}
	return b.String() + text[copied:]
}
