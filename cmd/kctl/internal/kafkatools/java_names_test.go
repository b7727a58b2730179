package kafkatools

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// The file has the names that the tool of Apache Kafka 4.4 prints.
func TestAPIsHaveTheirJavaNames(t *testing.T) {
	got := strings.ReplaceAll(strings.Join(apiLines(nil), ""), ": UNSUPPORTED", "\n")
	want, err := os.ReadFile("testdata/api-names.txt")
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), got); d != "" {
		t.Error(d)
	}
}

func TestEveryMainClassMapsToATool(t *testing.T) {
	s := ui.NewSession(ui.BuildInfo{})
	for class, tool := range toolOfClass {
		if FindTool(s, []string{tool}) == nil {
			t.Errorf("%s: there is no %s", class, tool)
		}
	}
}
