//go:build compare && linux

package compare

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

var httpTime = flag.Duration("http-time", 4*time.Second, "of each load of TestHTTPProduce")

// TestHTTPProduce has no rival: Confluent's REST Proxy is not on Maven Central. The clients share
// the cores with the broker.
func TestHTTPProduce(t *testing.T) {
	k := startKarst(t)
	createTopics(t, connect(t, k.addr), 6, "t")
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}}
	post := func(contentType string, body []byte) {
		resp, err := client.Post("http://"+k.Broker(1).HTTP+"/v1/topics/t/records", contentType, bytes.NewReader(body))
		if err != nil {
			t.Error(err)
			return
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
			t.Errorf("%s %.200s", resp.Status, text)
		}
	}
	var took []time.Duration
	for begun := time.Now(); time.Since(begun) < *httpTime/2 && !t.Failed(); {
		sent := time.Now()
		post("application/octet-stream", make([]byte, 1024))
		took = append(took, time.Since(sent))
	}
	slices.Sort(took)
	t.Logf("one record of 1 KiB: p50 %v, p99 %v", took[len(took)/2], took[len(took)*99/100])
	if took[len(took)/2] >= time.Millisecond {
		t.Error("p50 must be under 1 ms")
	}

	var lines []byte
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 100 {
		lines = fmt.Appendf(lines, `{"key":"k%d","value":%s}`+"\n", i, event(r))
	}
	var records atomic.Int64
	var clients sync.WaitGroup
	begun := time.Now()
	for range 8 {
		clients.Go(func() {
			for time.Since(begun) < *httpTime && !t.Failed() {
				post("application/x-ndjson", lines)
				records.Add(100)
			}
		})
	}
	clients.Wait()
	rate := float64(records.Load()) / time.Since(begun).Seconds()
	t.Logf("8 clients, batches of 100 records of 1 KB: %.0f records/s; %v of the broker's CPU in all", rate, k.cpu(t))
	if rate < 50_000 {
		t.Error("that must be 50,000 records/s")
	}
}
