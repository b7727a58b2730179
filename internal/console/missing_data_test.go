package console

import (
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestVisiblePartOfAGroupKeepsUnknownLag(t *testing.T) {
	v := &request{Backend: &Backend{Decide: func(r acl.Request) acl.Decision { return acl.Decision{Allowed: r.Name != "hidden"} }}}
	g, _ := v.withVisibleTopics(clusterview.Group{Topics: []clusterview.TopicLag{
		{Topic: "hidden"}, {Topic: "read"}, {Topic: "away", Lag: clusterview.UnknownCount, TimeLagMs: clusterview.UnknownCount},
	}})
	if g.Lag.Known() || g.TimeLagMs.Known() {
		t.Errorf("%+v", g)
	}
}

func TestGroupPageNamesNoHiddenTransaction(t *testing.T) {
	v := &request{Backend: &Backend{Decide: func(r acl.Request) acl.Decision {
		return acl.Decision{Allowed: r.Type != acl.TransactionalID && r.Name != "hidden"}
	}}}
	p := v.visibleProgress(clusterview.Group{Progress: kctlmsg.GroupProgress{Topics: []kctlmsg.TopicProgress{
		{Topic: "hidden"}, {Topic: "read", Held: kctlmsg.LongestStalledPartition{Partitions: 1, Txn: "secret"}},
	}}})
	if len(p.Topics) != 1 || p.Topics[0].Held != (kctlmsg.LongestStalledPartition{Partitions: 1}) {
		t.Errorf("%+v", p)
	}
}

func TestExportsReportMissingData(t *testing.T) {
	for format, want := range map[string]string{"json": `[{"idle":null}]`, "csv": "karst-values-incomplete.csv"} {
		p, w := page.Page{URL: &url.URL{RawQuery: "format=" + format}, Status: 200}, httptest.NewRecorder()
		p.AddTable("Values", "Idle", [][]any{{latencyCell(0)}})
		p.MarkIncomplete("A broker is away.")
		p.Write(w)
		if got := w.Header().Get("Content-Disposition") + w.Body.String(); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestPartialCSVExportIsNamedIncomplete(t *testing.T) {
	for more, want := range map[string]string{"": "karst-values.csv", "?cursor=1": "karst-values-incomplete.csv"} {
		p, w := page.Page{URL: &url.URL{RawQuery: "format=csv"}, Status: 200, More: more}, httptest.NewRecorder()
		p.AddTable("Values", "Offset", [][]any{{1}})
		p.Write(w)
		if got := w.Header().Get("Content-Disposition"); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestPagesWarnWhileBrokersAreUnresponsive(t *testing.T) {
	v := &request{Page: new(page.Page), view: &clusterview.View{Unreported: []int32{3}}}
	v.URL = &url.URL{RawQuery: "format=json"}
	if err := groupsPage(v); err != nil || !strings.HasPrefix(v.Tables[0].Empty, "Some groups could not be listed") {
		t.Errorf("groups: %q, %v", v.Tables[0].Empty, err)
	}
	setRebalanceHeadline(v, 0, "")
	if v.Leading.Tone != page.ToneWarn {
		t.Errorf("rebalance: %+v", v.Leading)
	}
}
