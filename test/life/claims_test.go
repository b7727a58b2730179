package life

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"
)

// claim is something that the product promises.
type claim string

const (
	keeps    claim = "1: records, jobs, offsets, transactions, schemas, permissions and settings are as acknowledged"
	truthful claim = "2: what a command calls done, caught up or good is so"
	usable   claim = "3: a healthy cluster lets a new client write, read, commit and transact"
	alarms   claim = "4: an alarm names each long fault, none remains after healing, and none tells of a false loss"
	recovers claim = "5: the cluster becomes healthy by itself or by its own advice, and commands then succeed"
	bounded  claim = "6: what has expired or was replaced goes, and nothing grows with age"
	flows    claim = "7: a fault within one zone, or between two, stalls writers only for seconds"
	notifies claim = "8: a person is told once of a refused client and of the end, and never of routine work"
)

var claims = []claim{keeps, truthful, usable, alarms, recovers, bounded, flows, notifies}

type refutation struct {
	claim claim
	text  string
}

// storyLines is how much of the story a failure prints. `go test -artifacts` keeps all of it, with
// every command's output and the brokers' logs.
const storyLines = 12

// report tells the story of a world, and what was false in it.
type report struct {
	story    []string
	reported map[string]bool
	file     *os.File
}

func (w *world) age() time.Duration { return time.Since(w.began).Round(100 * time.Millisecond) }

func (w *world) tell(format string, args ...any) {
	line := fmt.Sprintf("%7s ", w.age()) + strings.ReplaceAll(fmt.Sprintf(format, args...), w.dir+"/", "")
	w.story = append(w.story, line)
	w.write("== " + line)
}

func (w *world) record(s *site, a answer) {
	if s != nil {
		w.write(fmt.Sprintf("%s: %s: status %d\n%.4000s%.4000s", s.name, a.command, a.status, a.said, a.out))
	}
}

func (w *world) write(text string) {
	if w.file == nil {
		file, err := os.Create(w.t.ArtifactDir() + "/story.txt")
		w.check(err)
		w.file, w.reported = file, map[string]bool{}
		w.t.Cleanup(func() { _ = file.Close() })
	}
	_, err := fmt.Fprintln(w.file, time.Now().UTC().Format("15:04:05.000"), strings.TrimSpace(text))
	w.check(err)
}

var figures = regexp.MustCompile(`\d+`)

// refute fails the life, and lets it go on. Of failures that begin alike but for their figures, it
// keeps the first.
func (w *world) refute(c claim, where string, wrong ...string) {
	for _, text := range wrong {
		w.write("FALSE " + text)
		kind := fmt.Sprintf("%.60s", figures.ReplaceAllString(text, ""))
		if w.reported[kind] || w.over() {
			continue
		}
		w.reported[kind] = true
		w.refuted = append(w.refuted, refutation{c, where + ": " + text})
		w.t.Logf("seed %d, after %s:\n%s\nFALSE is claim %s\n  %s: %s", w.seed, w.age(),
			strings.Join(w.story[max(0, len(w.story)-storyLines):], "\n"), c, where, text)
	}
}

// tooLate refutes a claim because something has not happened in time, unless the machine has
// starved the test meanwhile.
func (w *world) tooLate(c claim, where string, err error) {
	allowed := patience
	if c == flows {
		allowed = longestStall
	}
	if w.slowed(time.Now().Add(-allowed)) {
		w.notJudged = fmt.Sprintf("%s: %v", where, err)
		panic(worldEnds{})
	}
	w.refute(c, where, err.Error())
}

// deadEnd refutes a claim without which this world cannot go on.
func (w *world) deadEnd(c claim, format string, args ...any) {
	w.refute(c, "a dead end", fmt.Sprintf(format, args...))
	w.end()
}

func (w *world) end() {
	w.judgeLogs()
	panic(worldEnds{})
}
