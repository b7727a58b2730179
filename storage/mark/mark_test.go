package mark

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

func TestEveryMarkHasAName(t *testing.T) {
	for c := range 2 * Behind {
		want := Mark{c, Range{3, 1 << 62}, Break{7, 100, Range{1, 2}}}
		if got, ok := ParseFileName(want.FileName()); !ok || got != want {
			t.Fatalf("%s is %+v, %v", want.FileName(), got, ok)
		}
	}
}

func TestLead(t *testing.T) {
	holes, end := Range{10, 20}, Range{100, Unknown}
	for name, c := range map[string]struct {
		mark   Mark
		alone  bool
		next   Break
		losses []Range
	}{
		"whole":     {Mark{}, true, Break{}, nil},
		"suspect":   {Mark{Causes: Suspect}, true, Break{}, nil},
		"older":     {Mark{Causes: OlderDisk}, true, Break{5, 100, Range{}}, []Range{end}},
		"in sync":   {Mark{Causes: OlderDisk}, false, Break{}, nil},
		"repaired":  {Mark{Causes: Repaired, Holes: holes}, true, Break{5, 100, holes}, []Range{holes}},
		"somewhere": {Mark{Causes: Repaired}, true, Break{5, 100, Range{0, 100}}, []Range{{Unknown, Unknown}}},
		"both":      {Mark{Causes: Repaired | Salvaged, Holes: holes}, true, Break{5, 100, holes}, []Range{holes, end}},
		"again":     {Mark{Causes: Behind, Break: Break{2, 40, holes}}, true, Break{5, 40, holes}, []Range{end}},
	} {
		next, losses := c.mark.Lead(5, 100, c.alone)
		if next != (Mark{Break: c.next}) ||
			!slices.EqualFunc(losses, c.losses, func(l Loss, r Range) bool { return l.Range == r }) {
			t.Errorf("%s: %+v, %+v", name, next, losses)
		}
	}
}

func TestCatchingUpFillsNoHoles(t *testing.T) {
	if m := (Mark{Causes: Repaired | Suspect}).CaughtUp(); !m.HasHoles() {
		t.Errorf("%+v", m)
	}
}

func TestOnlyRefilledOffsetsLeaveTheHoles(t *testing.T) {
	m := Mark{Causes: Repaired, Holes: Range{2, 8}}
	for r, want := range map[Range]Mark{{0, 8}: {}, {2, 5}: {Causes: Repaired, Holes: Range{5, 8}}, {3, 9}: m, {0, 1}: m} {
		if got := m.Refilled(r); got != want {
			t.Errorf("%v: %+v", r, got)
		}
	}
}
