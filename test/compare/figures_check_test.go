package compare

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/test/internal/perfpage"
)

// stage is a test whose end and failures can be looked at.
type stage struct {
	testing.TB
	end    func()
	errors []string
}

func (s *stage) Cleanup(f func())    { s.end = f }
func (s *stage) Failed() bool        { return len(s.errors) > 0 }
func (s *stage) Logf(string, ...any) {}
func (s *stage) Errorf(format string, args ...any) {
	s.errors = append(s.errors, fmt.Sprintf(format, args...))
}

// scratchPage makes a page with that text the one that is written, and returns its reader.
func scratchPage(t *testing.T, text string) func() string {
	before := *pagePath
	t.Cleanup(func() { *pagePath = before })
	*pagePath = filepath.Join(t.TempDir(), "page.md")
	if err := os.WriteFile(*pagePath, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return func() string {
		page, err := os.ReadFile(*pagePath)
		if err != nil {
			t.Fatal(err)
		}
		return string(page)
	}
}

func TestPageMarksAMissedGoalAndNoTestFails(t *testing.T) {
	other := perfpage.Start("ab") + "kept\n" + perfpage.End
	page := scratchPage(t, other+"text\n"+perfpage.Start("a")+"old\n"+perfpage.End+"more\n")
	s := &stage{TB: t}
	f := report(s, "a")
	f.add("idle", 2.45, "%").atMost(2)
	f.add("rate", 84_321, "").atLeast(50_000)
	f.beside("time", 1, 4, "s").atMost(0.5).oursAtMost(5)
	f.beside("nothing measured", 0, 0, "s").atLeast(1)
	s.end()
	want := other + "text\n" + perfpage.Start("a") + `
| figure | Karst | Kafka | ratio | goal |
|---|---|---|---|---|
| idle | 2.45 % | | | ≤ 2 %: **missed** |
| rate | 84,300 | | | ≥ 50,000 |
| time | 1.00 s | 4.00 s | 0.25 | ≤ 0.5; ≤ 5 s |
| nothing measured | 0 s | 0 s | NaN | ≥ 1: **missed** |

` + perfpage.End + "more\n"
	if page() != want || s.Failed() {
		t.Errorf("errors %q, and the page:\n%s", s.errors, page())
	}
}

func TestPageTellsOfABrokenRunAndTakesNewBlocks(t *testing.T) {
	page, s := scratchPage(t, "text\n"), &stage{TB: t}
	report(s, "new").add("start", 44, "ms")
	s.Errorf("the broker has ended")
	s.end()
	want := "| start | 44.0 ms | |\n\nThis measurement ended with an error.\n\n" + perfpage.End
	if !strings.HasPrefix(page(), "text\n\n"+perfpage.Start("new")) || !strings.HasSuffix(page(), want) {
		t.Error(page())
	}
}

func TestPageDigits(t *testing.T) {
	for v, want := range map[float64]string{
		0: "0", 0.00314: "0.0031", 0.1: "0.10", 0.996: "1.0", 1: "1.00", 9.996: "10.0", 562.4: "562",
		999.6: "1,000", 2_865_936: "2,870,000", -1.5: "-1.50", math.Inf(1): "+Inf",
	} {
		if got := digits(v); got != want {
			t.Errorf("%v is written as %s, want %s", v, got, want)
		}
	}
}
