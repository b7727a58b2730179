package replica

import (
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestRateLimitedLogCountsOmittedLines(t *testing.T) {
	var out strings.Builder
	now := testTime
	l := newRateLimitedLog(slog.New(slog.NewTextHandler(&out, nil)), func() time.Time { return now })
	for range 1000 {
		l.warn("left", "lagging")
	}
	l.warn("left", "silent")
	now = now.Add(logInterval)
	l.warn("left", "lagging")
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	want := []string{"reason=lagging omitted=0", "reason=silent omitted=0", "reason=lagging omitted=999"}
	if len(lines) != len(want) {
		t.Fatal(out.String())
	}
	for i := range want {
		if !strings.HasSuffix(lines[i], want[i]) {
			t.Errorf("line %q, want %q", lines[i], want[i])
		}
	}
}
