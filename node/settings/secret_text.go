package settings

import (
	"strings"

	"github.com/karstlog/karst/internal/textfile"
)

// isKeyOfStoredData reports whether stored data depends on the exact bytes of a secret. Earlier
// releases took a byte order mark for a part of it, so it must stay one: tokens and the sealed
// passwords of mirrors would otherwise stop working.
func isKeyOfStoredData(option string) bool {
	return option == "delegation.token.secret.key" || option == "karst.mirror.key"
}

func hasByteOrderMark(text string) bool { return textfile.HasByteOrderMark([]byte(text)) }

// valueOfFile returns the value in a file that holds nothing else, as any editor saves it. A file
// that is no text keeps its bytes.
func valueOfFile(option string, content []byte) string {
	if text, err := textfile.Decode(content); err == nil && !isKeyOfStoredData(option) {
		content = text
	}
	return strings.TrimRight(string(content), "\r\n")
}
