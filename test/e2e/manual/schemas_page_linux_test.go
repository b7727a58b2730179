package manual

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// TestSchemasPage follows docs/schemas.md on the administrator's machine. Karst also plays the role
// of the old cluster and its registry.
func TestSchemasPage(t *testing.T) {
	testkit.SlowParallel(t)
	for _, program := range []string{"curl", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			testkit.SkipOrFail(t, "%v", err)
		}
	}
	s := newSite(t, siteOptions{})
	s.sh("export KARST_OFFSETS_TOPIC_NUM_PARTITIONS=1")
	text, err := os.ReadFile("../../../docs/schemas.md")
	s.check(err)
	var printedText string
	blocks := regexp.MustCompile("(?s)(?:```sh|<!-- staging:)[^\n]*\n(.*?)(?:```|-->)")
	for _, m := range blocks.FindAllStringSubmatch(string(text), -1) {
		printedText += s.sh(m[1])
	}
	for _, want := range []string{`{"id":1,"note":"gift"}`, `{"subject":"orders-value","version":1,"id":1,`} {
		if !strings.Contains(printedText, want) {
			t.Errorf("the commands did not print %s:\n%s", want, printedText)
		}
	}
}
