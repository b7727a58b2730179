package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestKctlAndConsoleReportSameMirrorStatus(t *testing.T) {
	testkit.SlowParallel(t)
	rnd, from := seededRand(t), karsttest.Start(t, withFastGroups()...)
	b := karsttest.Start(t, withConsole(karsttest.Setting("mirror.metadata.refresh.interval.ms", "200"))...)
	source, here := newHarness(t, from.Bootstrap()[0]), newHarness(t, b.Bootstrap()[0])
	// In each step, @ is the mirror's name, and a leading > sends the command to the source.
	problems := []struct{ cause, obstacle, fix string }{
		{"mirror pause @", "is paused", "mirror resume @"},
		{
			"mirror failover @ --topics @-b --yes; >produce @-b --gen keys=1", "newer records in 1 stopped topic",
			"topic delete @-b --yes; mirror resume @",
		},
		{"topic create @-c; >topic create @-c", "is not copying all topics", "mirror alter @ -c topics.exclude=@-c"},
		{">topic delete @-d --yes", "has failed", "mirror failover @ --topics @-d --yes"},
	}
	do := func(name, steps string) {
		for step := range strings.SplitSeq(strings.ReplaceAll(steps, "@", name), "; ") {
			if line, there := strings.CutPrefix(step, ">"); there {
				source.expect(line, 0)
			} else {
				here.expect(line, 0)
			}
		}
	}
	for _, name := range []string{"x", "y"} {
		do(name, ">topic create @-a @-b @-d; mirror create @ --topics @-.* --from "+source.addr)
		here.awaitSameMirrorStatus(b, name, "", exit.OK)
		for _, i := range rnd.Perm(len(problems)) {
			source.fill(name+"-a", "v", rnd.IntN(50))
			do(name, problems[i].cause)
			here.awaitSameMirrorStatus(b, name, problems[i].obstacle, exit.PreconditionFailed)
			do(name, problems[i].fix)
			here.awaitSameMirrorStatus(b, name, "", exit.OK)
		}
	}
	do("y", problems[1].cause)
	here.awaitSameMirrorStatus(b, "y", problems[1].obstacle, exit.PreconditionFailed)
	here.awaitSameFindings("mirror-late-writes", b)
	from.Stop()
	here.awaitSameMirrorStatus(b, "x", "the source is not responding", exit.Timeout)
}

// awaitSameMirrorStatus waits until every frontend reports the given obstacle or, if that is empty,
// "caught up".
func (w harness) awaitSameMirrorStatus(b *karsttest.Broker, name, obstacle string, status int) {
	w.Helper()
	want := obstacle == ""
	testkit.AwaitCostly(w.T, func() error {
		var kctl struct{ Obstacles []string }
		w.check(json.Unmarshal([]byte(w.expect("mirror status -o json "+name, 0)), &kctl))
		if !strings.Contains(fmt.Sprint(kctl.Obstacles), obstacle) ||
			!strings.Contains(w.get(b, "/mirrors?mirror="+name), obstacle) {
			return fmt.Errorf("kctl or the console does not name %q: %q", obstacle, kctl.Obstacles)
		}
		type row struct {
			Mirror   string
			Copied   float64
			CaughtUp bool `json:"caught_up"`
		}
		var rows []row
		_ = json.Unmarshal(w.table(b, "/mirrors", "mirrors"), &rows) // else it has no row
		i := slices.IndexFunc(rows, func(r row) bool { return r.Mirror == name })
		if i < 0 {
			return fmt.Errorf("the console lists %v", rows)
		}
		scrape, labels := w.get(b, "/metrics"), fmt.Sprintf("{mirror=%q}", name)
		for frontend, caughtUp := range map[string]bool{
			"JSON":                  len(kctl.Obstacles) == 0,
			"text":                  strings.Contains(w.expect("mirror status "+name, 0), "caught up"),
			"the console's verdict": rows[i].CaughtUp,
			"the console's bar":     rows[i].Copied == 100,
			"the gauge":             sample(scrape, "karst_mirror_caught_up"+labels) == 1,
			"the time left":         sample(scrape, "karst_mirror_left_seconds"+labels) == 0,
		} {
			if caughtUp != want {
				return fmt.Errorf("%s says %v with %q, want %q", frontend, caughtUp, kctl.Obstacles, obstacle)
			}
		}
		_, errText, got := execute(w.T, "", w.argv("mirror status --wait --timeout 2s "+name)...)
		return testkit.ErrorUnless(got == status, "--wait exits with %d, want %d: %s", got, status, errText)
	})
}
