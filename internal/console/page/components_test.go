package page

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"
)

func renderPage(t *testing.T, query string, fill func(*Page)) string {
	t.Helper()
	p, w := &Page{URL: &url.URL{Path: "/", RawQuery: query}, Status: 200}, httptest.NewRecorder()
	fill(p)
	p.Write(w)
	if w.Code != 200 {
		t.Fatal(w.Body)
	}
	return w.Body.String()
}

func TestEveryComponentEscapesUntrustedText(t *testing.T) {
	const x = `"'><x-evil>` + "\u202e"
	got := renderPage(t, "", func(p *Page) {
		fields := []Field{{Name: "a", Label: x, Help: x, Suggestions: []string{`"><x-evil>`}}, {Type: "checkbox"}}
		p.Title, p.Cluster, p.User, p.Live, p.Measured = x, x, x, true, time.Now()
		p.Menu, p.Query = []MenuGroup{{Sections: []Link{{"Topics", "/"}}}}, &Form{Title: "Show", Fields: fields}
		p.Forms = []Form{{Title: "A", Help: x, Fields: fields}, {Title: "B", Danger: true}, {Title: "C", Expanded: true}}
		p.SetHeadline(ToneBad, x, "`"+x+"`")
		p.AddNote(ToneWarn, x)
		p.AddTile("Tile", ColouredValue{ToneBad, ValueWithHint{x, x}})
		p.Marks = []ChartEventMarker{{time.Now(), ToneBad, x}}
		AddChart(p, "Chart", time.Now().Add(-time.Hour), []int64{1, 2}, Rate(3))
		p.AddCodeBlock(x, x).Help = x
		p.AddDiff(x, x, x+x)
		row := []any{CellValues{Badge{ToneBad, x}}, DisplayValue{As: Prose(x + "`" + x)}, BarGauge{Value: 1, Of: 2}, Sparkline{1, 2}}
		p.AddTable("T", "A, B, C, D", [][]any{row}).AddColumn("E", func([]any) any { return p.NewRowForm("Edit", p.Forms[0]) })
	})
	if strings.Contains(got, "<x-evil") || strings.Count(got, "&lt;x-evil") < 20 {
		t.Error(got)
	}
	if _, main, _ := strings.Cut(got, "<main"); strings.Contains(main, "\u202e") {
		t.Error(main)
	}
}

func TestProseFormatsCodeAndTimesButNotQuotedNames(t *testing.T) {
	const at = "2026-01-31T14:30:00Z"
	for text, want := range map[string]string{
		"run `kctl <x>`, or (`y`)": "run <code>kctl &lt;x&gt;</code>, or (<code>y</code>)",
		"group a`b`c: run `x`":     "group a`b`c: run <code>x</code>",
		"group \"`a`\" or `b":      "group &#34;`a`&#34; or `b",
		"it begins at " + at:       `it begins at <time datetime="2026-01-31T14:30:00.000Z">2026-01-31 14:30:00</time>`,
		"run `x at " + at + "`":    "run <code>x at " + at + "</code>",
		"enter " + at:              "enter " + at,
	} {
		got := renderPage(t, "", func(p *Page) {
			p.SetHeadline(ToneInfo, text)
			p.AddNote(ToneWarn, text)
			p.Forms = []Form{{Title: "A", Help: text, Losses: []string{text}}}
		})
		if strings.Count(got, ">"+want+"</") != 4 {
			t.Errorf("want %s four times in %s", want, got)
		}
	}
}

func TestFoldedFieldsAreExpandedOnlyIfOneHasAValue(t *testing.T) {
	for value, want := range map[string]string{"": `fold"><summary>More`, "x": `fold" open><summary>More`} {
		fields := []Field{{Name: "folded", Value: value, Folded: true}, {Name: "plain", Value: "1"}}
		got := renderPage(t, "", func(p *Page) { p.Query = &Form{Title: "Show", Fold: "More", Fields: fields} })
		above, below, _ := strings.Cut(got, want)
		if !strings.Contains(above, `"plain"`) || strings.Contains(above, `"folded"`) ||
			!strings.Contains(below, `"folded"`) {
			t.Errorf("value %q: %s", value, got)
		}
	}
}

func TestExportsOmitDisplayOnlyContent(t *testing.T) {
	fill := func(p *Page) {
		table := p.AddTable("T", "A, B, C, D", [][]any{{
			ColouredValue{ToneBad, BarGauge{Bytes(2048), 4096, ToneWarn}},
			ValueWithHint{"x", "hint"},
			DisplayValue{"7 days", 604800000},
			CellValues{1, 2},
		}})
		table.HideColumns("D")
		table.AddColumn("E", func([]any) any { return "added" })
	}
	if got := renderPage(t, "format=csv", fill); got != "a,b,c,d\n2048,x,604800000,\"1, 2\"\n" {
		t.Error(got)
	}
	got := renderPage(t, "", fill)
	for text, want := range map[string]bool{
		"2.0 KiB": true, `width="50%"`: true, "hint": true, "7 days": true, "added": true, "604800000": false, `"D"`: false,
	} {
		if strings.Contains(got, text) != want {
			t.Errorf("%s: want %v in %s", text, want, got)
		}
	}
}

func TestDangerousActionIsNotThePrimaryButton(t *testing.T) {
	p := &Page{URL: &url.URL{}, Forms: []Form{{Title: "Delete", Danger: true}, {Title: "Add"}, {Title: "Clone"}}}
	if a := p.actions(); a.Main.Title != "Add" || a.Menu[0].Title != "Clone" || a.Menu[1].Title != "Delete" {
		t.Errorf("%+v", a)
	}
	p.Forms = p.Forms[:1]
	if p.actions().Main != nil {
		t.Error("Delete is the main button")
	}
}

func TestChartsHaveRoundAxesAndMarkEventsAtTheirTime(t *testing.T) {
	now := time.Now()
	p := &Page{Marks: []ChartEventMarker{{At: now.Add(-15 * time.Minute)}, {At: now.Add(-2 * time.Hour)}}}
	AddChart(p, "", now.Add(-time.Hour), []int64{0, -1, 35 << 20}, Rate(1024))
	c := p.Charts[0]
	if DisplayText(c.Scale[0]) != "40.0 MiB/s" || DisplayText(c.Scale[1]) != "20.0 MiB/s" ||
		c.Values != "0 B/s|unknown|35.0 MiB/s|1.0 KiB/s" || len(c.Marks) != 1 ||
		c.Marks[0].X < 440 || c.Marks[0].X > 450 {
		t.Errorf("%+v", c)
	}
	AddChart(p, "", now.Add(-time.Hour), slices.Repeat([]int64{-1}, 60), Rate(1))
	if young := p.Charts[1]; len(young.Marks) != 1 || strings.Count(young.Values, "|") > 17 {
		t.Errorf("a young series must begin with its first mark: %+v", young)
	}
	AddChart(p, "", now.Add(-time.Hour), []int64{-1, -1}, Rate(-1))
	if unknown := p.Charts[2]; len(unknown.Scale) > 0 {
		t.Errorf("a series without a known point has an axis: %v", unknown.Scale)
	}
	for _, n := range []int64{-1, 0, 1, 999, 1001, 1 << 56, 1 << 60, math.MaxInt64} {
		if top := min(roundUp(n, true), roundUp(n, false)); top < max(n, 1) {
			t.Errorf("the axis of %d ends at %d", n, top)
		}
	}
}

func TestDiffContainsAllLinesOfBothTexts(t *testing.T) {
	if got := fmt.Sprint(diff(strings.Fields("a b c d"), strings.Fields("a c x d"))); got !=
		"[{  a} {- b} {  c} {+ x} {  d}]" {
		t.Error(got)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for _, size := range append(random.Perm(30), 3000) {
		var texts, again [2][]string
		for i := range 2 * size {
			texts[i%2] = append(texts[i%2], fmt.Sprint(random.IntN(4)))
		}
		for _, line := range diff(texts[0], texts[1]) {
			for i, other := range []string{"+", "-"} {
				if line.Sign != other {
					again[i] = append(again[i], line.Text)
				}
			}
		}
		if !slices.Equal(again[0], texts[0]) || !slices.Equal(again[1], texts[1]) {
			t.Errorf("%v became %v", texts, again)
		}
	}
}
