package manual

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// TestHTTPPage runs the commands of docs/http.md in one shell, and `kctl serve` in another.
func TestHTTPPage(t *testing.T) {
	testkit.SlowParallel(t)
	s := newSite(t, siteOptions{})
	text, err := os.ReadFile("../../../docs/http.md")
	s.check(err)
	blocks := regexp.MustCompile("(?s)(?:```sh|<!-- staging:)\n(.*?)(?:```|-->)").FindAllStringSubmatch(string(text), -1)
	script := "export KARST_OFFSETS_TOPIC_NUM_PARTITIONS=1\n" + strings.TrimSpace(blocks[0][1]) + " >>k1.log 2>&1 &\n"
	for _, block := range blocks[1:] {
		script += block[1]
	}
	e2ekit.RequireText(t, s.sh(script), `{"offsets":[{"partition":`, `"key":"o-1","headers":[],"value":{"total":12}`,
		`"more":false`, `"error_code":null`, `"error_code":200`)
}
