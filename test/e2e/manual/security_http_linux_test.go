package manual

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// httpCalls are the requests that the users of the security guide send to the HTTP ports.
var httpCalls = []struct{ user, method, path, kind, body string }{
	{"app", "POST", ":8081/subjects/orders-value/versions", "application/json", `{"schema":"\"string\""}`},
	{"shipper", "POST", ":8082/v1/topics/logs/records", "text/plain", "line"},
	{"shipper", "POST", ":8082/topics/logs", "application/vnd.kafka.json.v2+json", `{"records":[{"value":1}]}`},
	{"scraper", "GET", ":9644/metrics", "", ""},
}

// httpClients repeats httpCalls on some hosts, and authenticates if the scheme is https. Like real
// clients, they retry after a lost connection or a server error. Any other error fails the test.
// served waits until each call has succeeded again on each host.
func (s *site) httpClients(scheme string, hosts ...string) (served, stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	transport := &http.Transport{DialContext: s.dial, DisableKeepAlives: true}
	if scheme == "https" {
		transport.TLSClientConfig = s.trust()
	}
	client := &http.Client{Transport: transport, Timeout: 20 * time.Second}
	var running sync.WaitGroup
	succeeded := map[string]*atomic.Bool{}
	for _, host := range hosts {
		for _, call := range httpCalls {
			req, err := http.NewRequestWithContext(ctx, call.method, scheme+"://"+host+call.path, nil)
			s.check(err)
			req.Header.Set("Content-Type", call.kind)
			if scheme == "https" {
				req.SetBasicAuth(call.user, strings.TrimSpace(s.read(call.user+".pw")))
			}
			ok := new(atomic.Bool)
			succeeded[req.URL.String()] = ok
			running.Go(func() {
				for ; ctx.Err() == nil; timeutil.Sleep(ctx.Done(), 300*time.Millisecond) {
					if err := callOnce(client, req.Clone(ctx), call.body, ok); err != nil {
						s.t.Error(err)
						return
					}
				}
			})
		}
	}
	stop = func() { cancel(); running.Wait() }
	s.t.Cleanup(stop)
	return func() {
		for _, ok := range succeeded {
			ok.Store(false)
		}
		for url, ok := range succeeded {
			testkit.Eventually(s.t, url+" is served", ok.Load)
		}
	}, stop
}

// callOnce records a success, and returns an error for a response that a client would not retry.
func callOnce(client *http.Client, req *http.Request, body string, succeeded *atomic.Bool) (rejection error) {
	req.Body, req.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
	if resp, err := client.Do(req); err == nil {
		text, _ := io.ReadAll(resp.Body) // the status decides
		_ = resp.Body.Close()            // it was only read
		if resp.StatusCode == http.StatusOK {
			succeeded.Store(true)
		} else if resp.StatusCode < http.StatusInternalServerError {
			rejection = fmt.Errorf("%s: %s %.300s", req.URL, resp.Status, text)
		}
	}
	return rejection
}
