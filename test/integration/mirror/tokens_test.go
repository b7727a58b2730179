package mirror_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestBrokerFetchesTokensOnlyFromAllowedURLs(t *testing.T) {
	t.Parallel()
	var asked, redirected atomic.Int32
	inner := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { redirected.Add(1) }))
	defer inner.Close()
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		http.Redirect(w, r, inner.URL, http.StatusFound)
	}))
	defer issuer.Close()
	old := startSite(t, 1, testcluster.WithSettings("listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=OAUTHBEARER", "karst.sasl.oauthbearer.unsecured=true"))
	here := startSite(t, 1, testcluster.WithSettings("karst.mirror.key="+mirrorKey),
		testcluster.WithSettings("karst.sasl.oauthbearer.allowed.urls="+issuer.URL+"/token"))
	preview := func(url string) string {
		return here.tryCreate("old", old, true, "security.protocol=SASL_PLAINTEXT", "sasl.mechanism=OAUTHBEARER",
			"sasl.oauthbearer.token.endpoint.url="+url, "sasl.oauthbearer.client.id=c",
			"sasl.oauthbearer.client.secret=s").Reason
	}
	if got := preview(issuer.URL + "/other"); !strings.Contains(got, "allowed.urls") {
		t.Errorf("another URL: %s", got)
	}
	if asked.Load() > 0 {
		t.Error("a URL that is not allowed got a request")
	}
	if got := preview(issuer.URL + "/token"); !strings.Contains(got, "redirect") || redirected.Load() > 0 {
		t.Errorf("the target of a redirect got %d requests: %s", redirected.Load(), got)
	}
}
