package failback

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog/rawlogtest"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	copied = "x=0 y=0"
	// The records since the cutover, at offsets 2 to 12, and those of them that the source must
	// receive.
	local = copied + " a=1 +b=1 abort +a=2 +c=1 commit d=1 a=3 e f=1 g=1"
	want  = copied + " a=1 a=2 c=1 d=1 a=3 e f=1 g=1"
)

var errKilled = errors.New("killed")

// fakeSource is the source partition and the stored checkpoint. A run is killed when it has used
// up its steps.
type fakeSource struct {
	*rawlogtest.Log
	mark     kctlmsg.FailbackCheckpoint
	steps    int
	runs     int64
	last     map[int64]batch.Batch // of each producer
	inFlight batch.Batch           // of a killed run; it arrives just before the next batch
	forgets  bool                  // the state of a producer whose records were deleted, as old Kafka does
}

func newFakeSource() *fakeSource {
	return &fakeSource{Log: rawlogtest.New(copied), steps: -1, last: map[int64]batch.Batch{}}
}

func (w *fakeSource) killed() bool {
	w.steps--
	return w.steps == -1
}

func (w *fakeSource) store(_ context.Context, prev, next kctlmsg.FailbackCheckpoint) (kctlmsg.FailbackCheckpoint, error) {
	if w.killed() {
		return prev, errKilled
	}
	if w.mark == prev {
		w.mark = next
	}
	if w.killed() {
		return prev, errKilled
	}
	return w.mark, nil
}

func (w *fakeSource) Append(_ context.Context, b batch.Batch) (int64, error) {
	if w.inFlight != nil {
		_, _ = w.accept(w.inFlight) // nobody waits for the response
		w.inFlight = nil
	}
	if w.killed() {
		w.inFlight = b
		return 0, errKilled
	}
	base, err := w.accept(b)
	if w.killed() {
		return 0, errKilled
	}
	return base, err
}

func (w *fakeSource) accept(b batch.Batch) (int64, error) {
	switch last := w.last[b.ProducerID()]; {
	case last == nil:
	case b.ProducerEpoch() < last.ProducerEpoch():
		return 0, kerr.InvalidProducerEpoch
	case b.ProducerEpoch() > last.ProducerEpoch() && b.BaseSequence() == 0:
	case w.forgets && last.LastOffset() < w.Start:
		if b.BaseSequence() != 0 {
			return 0, kerr.UnknownProducerID
		}
	case last.BaseSequence() == b.BaseSequence() && last.LastSequence() == b.LastSequence():
		return last.BaseOffset(), nil
	case last.LastSequence()+1 != b.BaseSequence():
		return 0, kerr.OutOfOrderSequenceNumber
	}
	base := w.AppendBatch(b)
	w.last[b.ProducerID()] = w.Batches[len(w.Batches)-1]
	return base, nil
}

// run is one `kctl mirror back`, with batches of two records.
func (w *fakeSource) run(t *testing.T, log *rawlogtest.Log) (*PartitionSender, error) {
	w.runs++
	p := &PartitionSender{
		Local: log, Source: w, CutoverOffset: 2, Mark: w.mark, StoreMark: w.store, ProducerID: 100 + w.runs, BatchBytes: 80,
		OtherRunTimeout: time.Second,
	}
	if err := p.RecoverProgress(t.Context()); err != nil {
		return p, err
	}
	return p, p.Send(t.Context(), log.End)
}

func (w *fakeSource) mustRun(t *testing.T, log *rawlogtest.Log) *PartitionSender {
	t.Helper()
	p, err := w.run(t, log)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// killAfter runs for a number of steps, and reports whether that was too few.
func (w *fakeSource) killAfter(t *testing.T, steps int, log *rawlogtest.Log) bool {
	t.Helper()
	w.steps = steps
	_, err := w.run(t, log)
	w.steps = -1
	if err != nil && !errors.Is(err, errKilled) {
		t.Fatal(err)
	}
	return err != nil
}

func (w *fakeSource) script(t *testing.T) string {
	t.Helper()
	var words []string
	all := rawlogtest.Log{Batches: w.Batches}
	err := rawlog.NewCursor(&all, 0, w.End).Each(t.Context(), func(r *rawlog.Record) {
		words = append(words, string(r.Key))
		if r.Value != nil {
			words[len(words)-1] += "=" + string(r.Value)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(words, " ")
}

func TestEachRecordArrivesOnceAfterTwoKillsAtAnyStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := rawlogtest.New(local)
		for first := range 16 {
			for second := range 8 {
				w := newFakeSource()
				if !w.killAfter(t, first, log) {
					t.Fatalf("a run has only %d steps", first)
				}
				w.killAfter(t, second, log)
				if p := w.mustRun(t, log); w.script(t) != want || p.SentRecords() != 8 || p.OffsetDelta() != 3 {
					t.Fatalf("killed at %d and %d: %s; sent %d, shift %d", first, second, w.script(t), p.SentRecords(), p.OffsetDelta())
				}
			}
		}
	})
}

func TestResumesFromAReplicaThatIsCompactedDifferently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		whole, compacted := rawlogtest.New(local), rawlogtest.New(local)
		compacted.CompactBatch(2)
		compacted.CompactBatch(5)
		for steps := range 16 {
			for _, logs := range [][2]*rawlogtest.Log{{whole, compacted}, {compacted, whole}} {
				w := newFakeSource()
				w.killAfter(t, steps, logs[0])
				p := w.mustRun(t, logs[1])
				got := w.script(t)
				if !strings.HasSuffix(got, " c=1 d=1 a=3 e f=1 g=1") ||
					strings.Count(got, "a=") > 3 || strings.Count(got, "c=") > 1 {
					t.Fatalf("killed at %d: %s", steps, got)
				}
				to, _, err := p.TranslateOffsets(t.Context(), []int64{8})
				if d := int64(strings.Count(got[:strings.Index(got, "d=1")], " ")); err != nil || to[8] > d {
					t.Fatalf("killed at %d: a group before d=1 goes to %d of %s: %v", steps, to[8], got, err)
				}
			}
		}
	})
}

// A write by another producer at the source, an open transaction or a group with members stops a
// failback.
func TestFailbackStopsIfAnotherProducerWritesToTheSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := rawlogtest.New(local)
		for steps := range 16 {
			w := newFakeSource()
			w.killAfter(t, steps, log)
			w.AppendScript("foreign=1")
			before := w.script(t)
			if _, err := w.run(t, log); err == nil || !strings.Contains(err.Error(), "another producer") || w.script(t) != before {
				t.Fatalf("killed at %d: %v; the source has %s", steps, err, w.script(t))
			}
		}
		w := newFakeSource()
		log.BeforeFetch = func(offset int64) error {
			if offset == 10 {
				w.AppendScript("foreign=1")
			}
			return nil
		}
		if _, err := w.run(t, log); err == nil || !strings.Contains(err.Error(), "another producer") {
			t.Fatalf("during a run: %v", err)
		}
	})
}

func TestFailbackStopsIfTheSourceHasLostRecords(t *testing.T) {
	w := newFakeSource()
	w.End--
	if _, err := w.run(t, rawlogtest.New(local)); err == nil || !strings.Contains(err.Error(), "has lost records") {
		t.Fatal(err)
	}
}

func TestFailbackToASourceThatDeletesRecordsImmediately(t *testing.T) {
	log := rawlogtest.New(local)
	w := newFakeSource()
	w.forgets = true
	for w.killAfter(t, 7, log) {
		w.Start = w.End
	}
	if got := w.script(t); got != want {
		t.Fatal(got)
	}
}

func TestGroupOffsetsAreTranslatedByCountingRecords(t *testing.T) {
	wanted := map[int64]int64{1: 1, 2: 2, 3: 3, 5: 3, 6: 4, 7: 5, 8: 5, 9: 6, 12: 9, 13: 10, 99: 10}
	var offsets []int64
	for o := range wanted {
		offsets = append(offsets, o, o) // two groups at the same offset
	}
	to, exact, err := newFakeSource().mustRun(t, rawlogtest.New(local)).TranslateOffsets(t.Context(), offsets)
	if err != nil || !exact || !maps.Equal(to, wanted) {
		t.Errorf("%v, exact %v, %v; want %v", to, exact, err, wanted)
	}
	for script, wanted := range map[string]string{"": "0 0", "abort": "0 0", "a=1 +b=1 commit": "2 0"} {
		p := newFakeSource().mustRun(t, rawlogtest.New(copied+" "+script))
		if got := fmt.Sprint(p.SentRecords(), p.OffsetDelta()); got != wanted {
			t.Errorf("%q: sent and shift %s, want %s", script, got, wanted)
		}
	}
}
