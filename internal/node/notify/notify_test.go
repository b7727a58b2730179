package notify

import (
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
)

// newStandalone returns the service of a single-broker cluster.
func newStandalone(fs vfs.FS, c config.Notify) *Service {
	s := New(Options{
		ClusterID: "id", Config: c, FS: fs, Dir: "/", Wall: time.Now, Logger: slog.New(slog.DiscardHandler),
		Peers: func() []metadata.BrokerID { return nil }, Record: func(alertstate.FindingTransition) {},
		View: func() alertstate.ClusterView {
			return alertstate.ClusterView{Ready: true, IsController: true, HasController: true, Voters: []int32{0}}
		},
	})
	s.client.Transport.(*http.Transport).Proxy = nil
	return s
}

func receiver(t *testing.T, serve http.HandlerFunc) string {
	server := httptest.NewServer(serve)
	t.Cleanup(server.Close)
	return server.URL
}

var diskWarning = health.Result{
	Began: time.Unix(1, 0), Findings: []health.Finding{{ID: "disk-filling", Severity: health.Warning}},
}

func TestWebhookErrorsGiveReasonButHideURL(t *testing.T) {
	elsewhere := receiver(t, func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") })
	untrusted := httptest.NewTLSServer(http.NotFoundHandler())
	defer untrusted.Close()
	for want, address := range map[string]string{
		"certificate":                untrusted.URL,
		"404":                        receiver(t, func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.URL.Path, http.StatusNotFound) }),
		"closed":                     receiver(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }),
		"redirects are not followed": receiver(t, http.RedirectHandler(elsewhere, http.StatusFound).ServeHTTP),
		"protocol":                   strings.Replace(elsewhere, "http", "https", 1),
	} {
		got := newStandalone(vfs.NewMem(1), config.Notify{URL: address + "/s3cret"}).test(t.Context()).Reason
		if !strings.Contains(got, want) || strings.Contains(got, "s3cret") || strings.Contains(got, "127.0.0.1") {
			t.Errorf("want %q, got %q", want, got)
		}
	}
}

func TestWebhookThatRejectsExtraFieldsGetsTextOnly(t *testing.T) {
	texts := make(chan string, 2)
	s := newStandalone(vfs.NewMem(1), config.Notify{URL: receiver(t, func(w http.ResponseWriter, r *http.Request) {
		var m struct{ Text string }
		strict := json.NewDecoder(r.Body)
		strict.DisallowUnknownFields()
		if strict.Decode(&m) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		texts <- m.Text
	})})
	if a := s.test(t.Context()); a.Err() != nil || !strings.Contains(<-texts, "test message") {
		t.Errorf("%+v", a)
	}
	testkit.Run(t, s.RunStateWriter, s.Run)
	s.ObserveHealthResult(diskWarning)
	testkit.Eventually(t, "the finding", func() bool { return len(texts) > 0 })
}

func TestShutdownAbandonsHangingWebhookAndKeepsMessage(t *testing.T) {
	ids, disk := make(chan string, 2), vfs.NewMem(1)
	c := config.Notify{URL: receiver(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		ids <- r.Header.Get("Idempotency-Key")
		<-r.Context().Done()
	})}
	for run := range 2 {
		s := newStandalone(disk, c)
		s.client.Timeout = 0
		stopStore, stop := testkit.Run(t, s.RunStateWriter), testkit.Run(t, s.Run)
		s.ObserveHealthResult(diskWarning)
		testkit.Eventually(t, "a request", func() bool { return len(ids) > run })
		stop()
		stopStore()
	}
	if first, second := <-ids, <-ids; first != second || first == "" {
		t.Errorf("the message %q came again as %q", first, second)
	}
}

func TestHeartbeatRequiresSuccessfulCheckOnController(t *testing.T) {
	s := newStandalone(vfs.NewMem(1), config.Notify{})
	s.ObserveHealthResult(health.Result{Err: errors.New("timed out")})
	s.ObserveHealthResult(health.Result{Began: diskWarning.Began, Controller: -1})
	if len(s.checked) > 0 {
		t.Error("a heartbeat is ordered")
	}
	s.ObserveHealthResult(diskWarning)
	if len(s.checked) == 0 {
		t.Error("no heartbeat is ordered")
	}
}
