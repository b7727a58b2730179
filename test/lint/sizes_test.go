package lint

import (
	"strings"
	"testing"
)

const maxLines = 600

func TestFilesStayReadable(t *testing.T) {
	for _, s := range sources(t) {
		if lines := strings.Count(s.text, "\n"); lines > maxLines {
			t.Errorf("%s has %d lines, more than %d", s.path, lines, maxLines)
		}
	}
}
