package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func TestReassignmentProgressUsesBytesWhenKnown(t *testing.T) {
	var out strings.Builder
	now := time.Unix(0, 0)
	bar := NewReassignmentProgress(&ui.Session{Stderr: &out, Now: func() time.Time { return now }}, 1000)
	for _, c := range []struct {
		left  int64
		known bool
		want  string
	}{{0, false, " 25%"}, {500, true, " 50%"}, {0, true, " 99%"}} {
		now = now.Add(time.Minute)
		out.Reset()
		bar.Show(1, 4, func() (int64, bool) { return c.left, c.known })
		if !strings.Contains(out.String(), c.want) {
			t.Errorf("%+v: %s", c, out.String())
		}
	}
}
