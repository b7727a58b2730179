package recordview

import (
	"cmp"
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/console/records"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
)

func draw(t *testing.T, s DisplayOptions, r kgo.Record) string {
	t.Helper()
	stored := &records.Record{Record: r}
	text, err := RenderRecordRows([]Record{s.FormatRecord(stored, (*recordops.Codec)(nil).DecodeLazily(t.Context(), &stored.Record))}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestRecordIsHighlightedAndShownExactly(t *testing.T) {
	columns, _ := recordops.ParseFieldPaths("items.sku, id")
	s := DisplayOptions{Highlight: recordops.NewTextQuery("müll").Regex, Columns: columns}
	got := html.UnescapeString(draw(t, s, kgo.Record{
		Key: []byte{0, 0x20, 0, 0, 0, 0, 0, 1},
		Value: []byte("{\"z\": 1.10,\r\n" + `"id":12345678901234567890123,"items":[{"sku":"a"},{"sku":"b"}],` +
			`"x":{"y":{"z":{"n":"M\u00fcller"}}}}`),
		Headers: []kgo.RecordHeader{{Key: "h", Value: []byte{0xff, 1}}, {Key: "none"}},
	}))
	for _, want := range []string{
		`<code class="key"><span class="number">9007199254740993</span>`, `data-label="items.sku">a, b</code>`,
		`<span class="name">z</span>: <span class="number">1.10</span>`, `>12345678901234567890123<`,
		`<mark>M\u00fcll</mark>`, `"<mark>Müll</mark>er"`, `<details open><summary><span class="name">z</span>`,
		`<code>ff 01</code>`, `<span class="literal">null</span>`, `data-text=""{\"z\": 1.10,\r\n`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%s is missing in\n%s", want, got)
		}
	}
}

func TestLargeRecordsAreTruncatedInLists(t *testing.T) {
	for _, value := range []string{
		"[" + strings.Repeat("0,", 200_000) + "0]", string(recordtest.DeeplyNestedJSON), `"` + strings.Repeat("ü", 200_000) + `"`,
		strings.Repeat("\x00", 400_000), `{"` + strings.Repeat("k", 400_000) + `":1}`,
	} {
		headers := slices.Repeat([]kgo.RecordHeader{{Key: "h", Value: []byte(value)}}, 500)
		got := draw(t, DisplayOptions{}, kgo.Record{Value: []byte(value), Headers: headers})
		if len(got) > 64<<10 || !strings.Contains(got, "Truncated. Open") {
			t.Errorf("%.20q: %d bytes of HTML, ending in %s", value, len(got), got[len(got)-300:])
		}
	}
}

func FuzzUntrustedTextIsEscaped(f *testing.F) {
	const hostile = `<img src=x onerror=alert(1)>`
	f.Add([]byte(`{"`+hostile+`":["\u003cimg>","\u202e"]}`), "img")
	f.Add([]byte(`">`+hostile), "<")
	for _, s := range recordtest.EdgeCaseBytes {
		f.Add(s, "a")
	}
	tags := regexp.MustCompile(`</?(details|summary|span|code|time|div|p|b|i|a|button|mark|pre)` +
		`( (open|[a-z-]+="[^"<>]*"))*>`)
	f.Fuzz(func(t *testing.T, data []byte, text string) {
		columns, _ := recordops.ParseFieldPaths(`@key, "` + hostile + `"`)
		for _, as := range []string{"", "text", "hex"} {
			s := DisplayOptions{Format: as, Highlight: recordops.NewTextQuery(cmp.Or(text, ".")).Regex, Columns: columns}
			got := draw(t, s, kgo.Record{Key: data, Value: data, Headers: []kgo.RecordHeader{{Key: string(data), Value: data}}})
			if rest := tags.ReplaceAllString(got, ""); strings.ContainsAny(rest, "<>\u202e") {
				t.Errorf("%q leaves %s", data, rest)
			}
		}
	})
}
