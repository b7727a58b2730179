package page

import (
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func respond(query string, rows ...[]any) string {
	p, w := &Page{URL: &url.URL{Path: "/", RawQuery: query}, Status: 200}, httptest.NewRecorder()
	p.AddTable("T", "Name, Size", rows)
	p.Write(w)
	return w.Body.String()
}

func TestUntrustedTextIsEscaped(t *testing.T) {
	for _, c := range [][3]string{
		{"format=csv", "=1+1", "\n'=1+1,"},
		{"format=csv", "\t @x", "\t '@x"},
		{"format=csv", "a;-1", "a;'-1"},
		{"format=csv", "a-b", "\na-b,"},
		{"format=json", "=1", `{"name":"=1","size":null}`},
		{"", "<b>\u202e\x1b", `&lt;b&gt;\u202e\u001b`},
	} {
		if got := respond(c[0], []any{Link{c[1], "/"}, Bytes(-1)}); !strings.Contains(got, c[2]) {
			t.Errorf("%q: %s", c, got)
		}
	}
}

func TestTablesAreSearchedSortedAndPaged(t *testing.T) {
	var rows [][]any
	for i := range 110 {
		rows = append(rows, []any{[]string{"even", "odd"}[i%2], Bytes(i)})
	}
	got := respond("t.q=ODD&t.sort=-size&t.page=99", rows...)
	if !strings.Contains(got, "51–55 of 55") || !strings.Contains(got, ">9 B<") || strings.Contains(got, ">11 B<") {
		t.Error(got)
	}
}

func TestUnknownPointsLeaveGapsInCharts(t *testing.T) {
	if line, _ := svgPaths([]int64{0, 10, -1, 5}, 10); line != "M0 100L200 0h0M600 50h0" {
		t.Error(line)
	}
}
