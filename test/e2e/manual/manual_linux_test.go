package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/test/internal/e2ekit"
)

// A pager would show the pages' comments, and the comments for tests contain commands that delete a
// broker's data.
func TestInstalledManualOmitsOnlyTheComments(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "the manual")
	if printedText, err := exec.Command("../../../scripts/manual.sh", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, printedText)
	}
	pages, err := filepath.Glob("../../../docs/*.md")
	e2ekit.NoError(t, err)
	comments := regexp.MustCompile(`(?ms)^<!--.*?-->`)
	for _, page := range append(pages, "../../../README.md") {
		source, first := os.ReadFile(page)
		installed, second := os.ReadFile(filepath.Join(dir, strings.TrimPrefix(page, "../../../")))
		e2ekit.NoError(t, first, second)
		want := strings.Fields(comments.ReplaceAllString(string(source), ""))
		if strings.Contains(string(installed), "<!-- staging") || !slices.Equal(strings.Fields(string(installed)), want) {
			t.Errorf("the installed copy of %s is not its text without the comments", page)
		}
	}
}
