package incomplete

import (
	"slices"
	"testing"
)

func FuzzFileName(f *testing.F) {
	f.Add("karst.incomplete-new+repaired-3-9-0-0-0-0")
	f.Add("karst.incomplete--0-0-7-100-0-0")
	f.Add("karst.incomplete-")
	f.Fuzz(func(t *testing.T, name string) {
		if m, ok := ParseFileName(name); ok && (m == Mark{} || len(m.FileName()) > 255) {
			t.Errorf("%q is the mark %+v", name, m)
		}
	})
}

func TestEveryMarkHasAFileName(t *testing.T) {
	for c := range 2 * CauseElectedOutOfSync {
		want := Mark{c, Range{3, 1 << 62}, LossPoint{7, 100, Range{1, 2}}}
		if got, ok := ParseFileName(want.FileName()); !ok || got != want {
			t.Fatalf("%s is %+v, %v", want.FileName(), got, ok)
		}
	}
}

func TestAfterElection(t *testing.T) {
	holes, end := Range{10, 20}, Range{100, UnknownOffset}
	for name, c := range map[string]struct {
		mark   Mark
		alone  bool
		next   LossPoint
		losses []Range
	}{
		"whole":     {Mark{}, true, LossPoint{}, nil},
		"suspect":   {Mark{Causes: CauseSuspectedLoss}, true, LossPoint{}, nil},
		"older":     {Mark{Causes: CauseOlderDisk}, true, LossPoint{5, 100, Range{}}, []Range{end}},
		"in sync":   {Mark{Causes: CauseOlderDisk}, false, LossPoint{}, nil},
		"repaired":  {Mark{Causes: CauseRepaired, Holes: holes}, true, LossPoint{5, 100, holes}, []Range{holes}},
		"somewhere": {Mark{Causes: CauseRepaired}, true, LossPoint{5, 100, Range{0, 100}}, []Range{{UnknownOffset, UnknownOffset}}},
		"both":      {Mark{Causes: CauseRepaired | CauseJournalSalvaged, Holes: holes}, true, LossPoint{5, 100, holes}, []Range{holes, end}},
		"again":     {Mark{Causes: CauseElectedOutOfSync, LossPoint: LossPoint{2, 40, holes}}, true, LossPoint{5, 40, holes}, []Range{end}},
	} {
		next, losses := c.mark.AfterElection(5, 100, c.alone)
		if next != (Mark{LossPoint: c.next}) ||
			!slices.EqualFunc(losses, c.losses, func(l Loss, r Range) bool { return l.Range == r }) {
			t.Errorf("%s: %+v, %+v", name, next, losses)
		}
	}
}

func TestCatchUpDoesNotClearHoles(t *testing.T) {
	if m := (Mark{Causes: CauseRepaired | CauseSuspectedLoss}).AfterCatchUp(); !m.HasHoles() {
		t.Errorf("%+v", m)
	}
}

func TestOnlyRefilledOffsetsAreRemovedFromTheHoles(t *testing.T) {
	m := Mark{Causes: CauseRepaired, Holes: Range{2, 8}}
	for r, want := range map[Range]Mark{{0, 8}: {}, {2, 5}: {Causes: CauseRepaired, Holes: Range{5, 8}}, {3, 9}: m, {0, 1}: m} {
		if got := m.AfterRangeRestored(r); got != want {
			t.Errorf("%v: %+v", r, got)
		}
	}
}
