package failback

import (
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog/rawlogtest"
)

// In this log, x and y were deleted after the cutover, and compaction has removed their values and
// their tombstones, which had the offsets 4 and 6.
const withoutTombstones = ". . a=1 b=1 . c=1 . d=1"

// runCompacted is fakeSource.run for a compacted topic. Its key table holds one key at a time.
func (w *fakeSource) runCompacted(t *testing.T, log *rawlogtest.Log) (*PartitionSender, error) {
	w.runs++
	p := &PartitionSender{
		Local: log, Source: w, CutoverOffset: 2, Mark: w.mark, StoreMark: w.store, ProducerID: 100 + w.runs, BatchBytes: 80,
		OtherRunTimeout: time.Second, Compacted: true, NowMs: 5000, keyBytes: 1,
	}
	err := p.RecoverProgress(t.Context())
	if err == nil {
		err = p.Send(t.Context(), log.End)
	}
	if err == nil {
		err = p.Finish(t.Context())
	}
	return p, err
}

func TestTombstonesRemovedByCompactionAreRecreated(t *testing.T) {
	for script, want := range map[string]string{
		withoutTombstones:      "a=1 b=1 x c=1 y d=1",
		". y=0 a=1 .":          "a=1 x",
		". . x=1 . +y=1 abort": "x=1 y",
		". y=0 . x":            "x",
		"x=0 y=0 . a=2":        "a=2",
	} {
		w := newFakeSource()
		if _, err := w.runCompacted(t, rawlogtest.New(script)); err != nil || w.script(t) != copied+" "+want {
			t.Errorf("%s: the source has %s, want %s: %v", script, w.script(t), want, err)
		}
	}
}

func TestTrimmedKeyGetsNoTombstone(t *testing.T) {
	w, log := newFakeSource(), rawlogtest.New("x=0 . . a=1")
	log.Start = 1
	if _, err := w.runCompacted(t, log); err != nil || w.script(t) != copied+" y a=1" {
		t.Errorf("the source has %s: %v", w.script(t), err)
	}
}

func TestKillAtAnyStepLosesNoTombstoneAndSkipsNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := rawlogtest.New(withoutTombstones)
		for steps := range 14 {
			w := newFakeSource()
			w.steps = steps
			if _, err := w.runCompacted(t, log); err != nil && !errors.Is(err, errKilled) {
				t.Fatal(err)
			}
			w.steps = -1
			p, err := w.runCompacted(t, log)
			if got := w.script(t); err != nil || got != copied+" a=1 b=1 x c=1 y d=1" {
				t.Fatalf("killed at %d: %s: %v", steps, got, err)
			}
			if to, _, err := p.TranslateOffsets(t.Context(), []int64{5}); err != nil || to[5] != 5 {
				t.Fatalf("killed at %d: a group before c=1 goes to %d: %v", steps, to[5], err)
			}
		}
	})
}

func TestOffsetTranslationCountsRecreatedTombstones(t *testing.T) {
	p, err := newFakeSource().runCompacted(t, rawlogtest.New(". y=0 a=1 . . b=1 . c=1")) // sent: a x b c
	if err != nil {
		t.Fatal(err)
	}
	want := map[int64]int64{3: 3, 5: 4, 6: 5, 7: 5, 8: 6}
	to, exact, err := p.TranslateOffsets(t.Context(), []int64{3, 5, 5, 6, 7, 8})
	if err != nil || !exact || !maps.Equal(to, want) {
		t.Errorf("%v, exact %v, %v; want %v", to, exact, err, want)
	}
}

func TestKeysAreReportedIfNoOffsetIsLeftForTheirTombstones(t *testing.T) {
	w, log := newFakeSource(), rawlogtest.New(". y=0 . a=1")
	w.mustRun(t, log) // it compares no keys, like an earlier release
	if _, err := w.runCompacted(t, log); err == nil || !strings.Contains(err.Error(), `["x"]`) {
		t.Fatalf("the source has %s: %v", w.script(t), err)
	}
	if _, err := w.runCompacted(t, log.AppendScript("x")); err != nil || w.script(t) != copied+" a=1 x" {
		t.Fatalf("after the advice the source has %s: %v", w.script(t), err)
	}
}

func TestFinalProgressMarkRecordsTheSourceEndOffset(t *testing.T) {
	w, log := newFakeSource(), rawlogtest.New(copied+" +a=1 commit b=1")
	for _, more := range []string{"", "+c=1 commit d=1", ""} {
		if _, err := w.runCompacted(t, log.AppendScript(more)); err != nil || w.mark.Source+w.mark.To-w.mark.From != w.End {
			t.Fatalf("the mark is %+v, and the source ends at %d: %v", w.mark, w.End, err)
		}
	}
	if got := w.script(t); got != copied+" a=1 b=1 c=1 d=1" {
		t.Error(got)
	}
	w.AppendScript("foreign=1")
	if _, err := w.runCompacted(t, log); !errors.Is(err, errOtherProducer) {
		t.Errorf("after another producer: %v", err)
	}
}
