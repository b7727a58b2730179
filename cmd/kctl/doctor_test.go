package main

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// A clock that is a minute off is found, one that is right is not.
func TestDoctorComparesClocks(t *testing.T) {
	b := karsttest.Start(t)
	for _, off := range []time.Duration{0, time.Minute, -time.Minute} {
		s, out, _ := testkit.Session("", nil)
		s.Now = func() time.Time { return time.Now().Add(off) }
		status := s.Exit(run(t.Context(), s, []string{"doctor", "--only", "clock-skew", "-b", b.Bootstrap()[0], "-o", "jsonl"}))
		if wrong := off != 0; (status == exit.Unhealthy) != wrong || strings.Contains(out.String(), `"id":"clock-skew"`) != wrong {
			t.Errorf("%s: status %d, %s", off, status, out)
		}
	}
}
