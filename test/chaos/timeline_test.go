package chaos

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
)

// timeline measures the cluster's reaction to a test's faults, from the brokers' own logs. The rest
// of a producer's stall is caused by the client.
type timeline struct {
	t      *testing.T
	c      *proc.Cluster
	l      *load
	victim int // broker
	at     time.Time
	from   []int // the length of each broker's log when the fault began
	fenced []time.Duration
	worst  time.Duration
}

// begin records that a fault begins now.
func (w *timeline) begin(victim int) {
	w.victim, w.at, w.from = victim, time.Now(), nil
	for _, b := range w.c.Brokers {
		w.from = append(w.from, len(b.Log()))
	}
}

// end logs when the victim was fenced, and when the first write to the partition was acknowledged
// after that. The metadata log entry that fences a broker also elects the new leaders. The logs of
// the worst round are saved.
func (w *timeline) end(partition int32) {
	w.t.Helper()
	var logs strings.Builder
	fenced, by := time.Duration(-1), 0
	for i, b := range w.c.Brokers {
		output := b.Log()[w.from[i]:]
		fmt.Fprintf(&logs, "broker %d:\n%s\n", i+1, output)
		if at, ok := fencedAt(output, w.victim); ok && (fenced < 0 || at.Sub(w.at) < fenced) {
			fenced, by = at.Sub(w.at), i+1
		}
	}
	if fenced < 0 { // it returned before its failure was confirmed
		w.t.Logf("broker %d was not fenced", w.victim)
		return
	}
	w.fenced = append(w.fenced, fenced)
	written, ok := w.firstWrite(partition, fenced)
	if !ok {
		w.t.Logf("broker %d struck: fenced by broker %d after %s, nothing written yet", w.victim, by, roundMillis(fenced))
		written = time.Since(w.at)
	} else {
		w.t.Logf("broker %d struck: fenced by broker %d after %s, first write after %s", w.victim, by, roundMillis(fenced), roundMillis(written))
	}
	if written <= w.worst {
		return
	}
	w.worst = written
	path := filepath.Join(w.t.ArtifactDir(), "worst.log")
	if err := os.WriteFile(path, []byte(logs.String()), 0o644); err != nil {
		w.t.Error(err)
	}
}

func roundMillis(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// firstWrite returns the time from the fault to the first write that was acknowledged after the
// fencing. It returns false if there is none yet.
func (w *timeline) firstWrite(partition int32, fenced time.Duration) (time.Duration, bool) {
	w.t.Helper()
	h := w.l.History()
	struck := w.at.Sub(w.l.Began)
	first := time.Duration(-1)
	for _, r := range h.Writes {
		if r.Outcome == check.OutcomeOK && r.Partition.Index == partition && r.Complete > struck+fenced && (first < 0 || r.Complete < first) {
			first = r.Complete
		}
	}
	return first - struck, first >= 0
}

// fencedAt returns the time at which a broker's log reports that the victim was fenced.
func fencedAt(log string, victim int) (time.Time, bool) {
	for line := range strings.Lines(log) {
		var entry struct {
			Time   time.Time `json:"time"`
			Msg    string    `json:"msg"`
			Broker int       `json:"broker"`
		}
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Msg == "broker is fenced" && entry.Broker == victim {
			return entry.Time, true
		}
	}
	return time.Time{}, false
}

// logSummary logs the times from the faults to the fencing.
func (w *timeline) logSummary() { logDurations(w.t, "from the fault to the fence", w.fenced) }
