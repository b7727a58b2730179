package soak

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"
)

// invariant is a guarantee of the product that the soak test checks.
type invariant string

const (
	invDurability     invariant = "1: records, jobs, offsets, transactions, schemas, permissions and settings are as acknowledged"
	invAccurateStatus invariant = "2: a status of done, caught up or good is accurate"
	invUsability      invariant = "3: a healthy cluster lets a new client write, read, commit and transact"
	invAlarms         invariant = "4: each lasting fault fires an alert, none remains after recovery, and none falsely reports a loss"
	invRecovery       invariant = "5: the cluster becomes healthy automatically or through its recommended fixes, and commands then succeed"
	invBoundedGrowth  invariant = "6: expired and replaced data is deleted, and nothing grows indefinitely"
	invAvailability   invariant = "7: a fault within one zone, or between two, stalls writers only for seconds"
	invNotifications  invariant = "8: a rejected client fires one notification, which resolves, and routine work fires none"
)

var invariants = []invariant{
	invDurability, invAccurateStatus, invUsability, invAlarms, invRecovery,
	invBoundedGrowth, invAvailability, invNotifications,
}

type violation struct {
	invariant invariant
	text      string
}

// timelineLines is how many lines of the timeline a failure prints. `go test -artifacts` keeps the
// whole timeline, with every command's output and the brokers' logs.
const timelineLines = 12

// reporter keeps the timeline of a world, and the kinds of violations that were already reported.
type reporter struct {
	timeline []string
	reported map[string]bool
	file     *os.File
}

func (w *world) elapsed() time.Duration { return time.Since(w.began).Round(100 * time.Millisecond) }

func (w *world) logStep(format string, args ...any) {
	line := fmt.Sprintf("%7s ", w.elapsed()) + strings.ReplaceAll(fmt.Sprintf(format, args...), w.dir+"/", "")
	w.timeline = append(w.timeline, line)
	w.logDetail("== " + line)
}

func (w *world) logCommand(s *site, a commandResult) {
	if s != nil {
		w.logDetail(fmt.Sprintf("%s: %s: status %d\n%.4000s%.4000s", s.name, a.command, a.status, a.stderr, a.out))
	}
}

func (w *world) logDetail(text string) {
	if w.file == nil {
		file, err := os.Create(w.t.ArtifactDir() + "/timeline.txt")
		w.must(err)
		w.file, w.reported = file, map[string]bool{}
		w.t.Cleanup(func() { _ = file.Close() })
	}
	_, err := fmt.Fprintln(w.file, time.Now().UTC().Format("15:04:05.000"), strings.TrimSpace(text))
	w.must(err)
}

var digits = regexp.MustCompile(`\d+`)

// reportViolations records a violation for each problem, and lets the run continue. Of problems
// that begin with the same text apart from numbers, it keeps only the first.
func (w *world) reportViolations(c invariant, where string, problems ...string) {
	for _, text := range problems {
		w.logDetail("VIOLATION " + text)
		kind := fmt.Sprintf("%.60s", digits.ReplaceAllString(text, ""))
		if w.reported[kind] || w.stoppedEarly() {
			continue
		}
		w.reported[kind] = true
		w.violations = append(w.violations, violation{c, where + ": " + text})
		w.t.Logf("seed %d, after %s:\n%s\nVIOLATION of invariant %s\n  %s: %s", w.seed, w.elapsed(),
			strings.Join(w.timeline[max(0, len(w.timeline)-timelineLines):], "\n"), c, where, text)
	}
}

// reportTimeout records a violation because something has not happened in time. If the machine has
// starved the test meanwhile, it ends the run as inconclusive instead.
func (w *world) reportTimeout(c invariant, where string, err error) {
	allowed := recoveryTimeout
	if c == invAvailability {
		allowed = maxStall
	}
	if w.machineWasSlow(time.Now().Add(-allowed)) {
		w.inconclusive = fmt.Sprintf("%s: %v", where, err)
		panic(abortWorld{})
	}
	w.reportViolations(c, where, err.Error())
}

// abortWithViolation records a violation after which this world cannot continue, and ends the
// world.
func (w *world) abortWithViolation(c invariant, format string, args ...any) {
	w.reportViolations(c, "a dead end", fmt.Sprintf(format, args...))
	w.abortRun()
}

func (w *world) abortRun() {
	w.checkBrokerLogs()
	panic(abortWorld{})
}
