package life

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// claim is something that the product promises.
type claim string

const (
	keeps     claim = "1: records, offsets, tables, transactions, schemas and permissions are as acknowledged"
	truthful  claim = "2: what a command calls done, caught up or good is so"
	usable    claim = "3: a healthy cluster lets a new client write, read, commit and transact"
	explained claim = "4: a fault explains each error, critical finding and alert"
	recovers  claim = "5: the cluster becomes healthy by itself or by its own advice, and does not grow with age"
)

// storyLines is how much of the story a failure prints. `go test -artifacts` keeps all of it, with
// every command's output and the brokers' logs.
const storyLines = 12

// report tells the story of a life, and what was false in it.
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

// refute fails the test, and lets the life go on. Of failures that begin alike but for their
// figures, it prints the first.
func (w *world) refute(c claim, where string, wrong ...string) {
	for _, text := range wrong {
		w.write("FALSE " + text)
		kind := fmt.Sprintf("%.70s", figures.ReplaceAllString(text, ""))
		if w.reported[kind] {
			continue
		}
		w.reported[kind] = true
		w.t.Errorf("seed %d, after %s:\n%s\nFALSE is claim %s\n  %s: %s", w.seed, w.age(),
			strings.Join(w.story[max(0, len(w.story)-storyLines):], "\n"), c, where, text)
	}
}

// deadEnd refutes a claim without which this life cannot go on.
func (w *world) deadEnd(c claim, format string, args ...any) {
	w.refute(c, "a dead end", fmt.Sprintf(format, args...))
	w.judgeErrors()
	w.t.FailNow()
}

// tally counts what has occurred in all lives of a run. Applications count too.
type tally struct {
	mu     sync.Mutex
	counts map[string]map[string]int // by heading and name
	seen   map[string]bool
}

func (t *tally) add(heading, name string, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts[heading] == nil {
		t.counts[heading] = map[string]int{}
	}
	t.counts[heading][name] += n
}

// period counts an occurrence of a period, unless it has been counted under that key.
func (w *world) period(name string, key ...any) {
	id := fmt.Sprint(w.seed, name, key)
	w.tally.mu.Lock()
	seen := w.tally.seen[id]
	w.tally.seen[id] = true
	w.tally.mu.Unlock()
	if !seen {
		w.tally.add("periods", name, 1)
	}
}

func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var text strings.Builder
	for _, heading := range slices.Sorted(maps.Keys(t.counts)) {
		var counts []string
		for _, name := range slices.Sorted(maps.Keys(t.counts[heading])) {
			counts = append(counts, fmt.Sprint(name, " ", t.counts[heading][name]))
		}
		fmt.Fprintf(&text, "\n%s: %s", heading, strings.Join(counts, ", "))
	}
	return text.String()
}
