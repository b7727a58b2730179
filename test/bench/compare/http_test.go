//go:build compare && linux

package compare

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/proc"
)

var (
	httpTime = flag.Duration("http-time", time.Second, "of one round of one load of TestHTTPProduce")
	proxyURL = flag.String("rest-proxy", "",
		"URL of a Confluent REST Proxy that you have started on this machine; the test leaves a topic in its cluster")
	proxyPIDs   = flag.String("rest-proxy-pids", "", "process ids of that proxy and its broker, with commas")
	proxyWarmUp = flag.Duration("rest-proxy-warm-up", 90*time.Second, "of load on that proxy before it is measured")
)

const httpRounds, httpClients, httpBatch = 3, 8, 100

// httpCall is one way to write records.
type httpCall struct {
	name, contentType string
	path              string // with CLUSTER and TOPIC
	frame, separator  string // around and between the records
	record            string // a format for the key and the value
	binary            bool
	written           string // appears in the response once per record written
}

// httpCalls returns Karst's own call, and then those of the REST Proxy.
func httpCalls() []httpCall {
	const (
		plain, v2 = `{"key":%s,"value":%s}`, `{"records":[%s]}`
		v3        = `{"key":{"type":"JSON","data":%s},"value":{"type":"JSON","data":%s}}`
		v3Path    = "/v3/clusters/CLUSTER/topics/TOPIC/records"
	)
	return []httpCall{
		{"/v1", "application/x-ndjson", "/v1/topics/TOPIC/records", "%s", "\n", plain, false, `"offset":`},
		{"v2 binary", "application/vnd.kafka.binary.v2+json", "/topics/TOPIC", v2, ",", plain, true, `"error_code":null`},
		{"v2 json", "application/vnd.kafka.json.v2+json", "/topics/TOPIC", v2, ",", plain, false, `"error_code":null`},
		{"v3", "application/json", v3Path, "%s", "\n", v3, false, `"error_code":200`},
	}
}

// body has n records, whose values are 1 KiB of JSON.
func (c httpCall) body(n int) []byte {
	r, records := rand.New(rand.NewPCG(1, 2)), make([]string, n)
	for i := range records {
		value := string(event(r))
		value = value[:strings.LastIndex(value[:960], "},")] + `}],"note":"`
		value += strings.Repeat("x", 1022-len(value)) + `"}`
		key := fmt.Sprintf(`"k%d"`, i)
		if c.binary {
			key = strconv.Quote(base64.StdEncoding.EncodeToString([]byte(key)))
			value = strconv.Quote(base64.StdEncoding.EncodeToString([]byte(value)))
		}
		records[i] = fmt.Sprintf(c.record, key, value)
	}
	return fmt.Appendf(nil, c.frame, strings.Join(records, c.separator))
}

// httpServer is Karst, or the proxy with its broker.
type httpServer struct {
	t                   *testing.T
	client              *http.Client
	url, cluster, topic string
	processes           []process
}

func newHTTPServer(t *testing.T, url string, processes ...process) *httpServer {
	s := &httpServer{
		t: t, url: url, topic: fmt.Sprint("compare-", time.Now().Unix()), processes: processes,
		client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: httpClients, DisableCompression: true}},
	}
	var clusters struct {
		Data []struct {
			ID string `json:"cluster_id"`
		}
	}
	must(t, json.Unmarshal(s.do("GET", "/v3/clusters", "", nil), &clusters))
	s.cluster = clusters.Data[0].ID
	return s
}

func (s *httpServer) do(method, path, contentType string, body []byte) []byte {
	path = strings.Replace(strings.Replace(path, "TOPIC", s.topic, 1), "CLUSTER", s.cluster, 1)
	r, err := http.NewRequest(method, s.url+path, bytes.NewReader(body))
	if err != nil {
		s.t.Error(err)
		return nil
	}
	if body != nil {
		r.Header.Set("Content-Type", contentType)
	}
	resp, err := s.client.Do(r)
	if err != nil {
		s.t.Error(err)
		return nil
	}
	defer resp.Body.Close()
	respBody, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode/100 != 2 {
		s.t.Errorf("%s: %s %.200s %v", r.URL, resp.Status, respBody, err)
	}
	return respBody
}

func (s *httpServer) write(c httpCall, body []byte, records int) {
	if respBody := s.do("POST", c.path, c.contentType, body); bytes.Count(respBody, []byte(c.written)) != records {
		s.t.Errorf("%s has not written %d records: %.300s", s.url, records, respBody)
	}
}

func (s *httpServer) cpu() (sum time.Duration) {
	for _, p := range s.processes {
		sum += p.cpu(s.t)
	}
	return sum
}

// httpSamples has a value for each round.
type httpSamples struct{ p50, rate, cpu []float64 }

func middle(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// round lets one client write single records, and then several write batches.
func (s *httpServer) round(c httpCall, into *httpSamples) {
	one, batch := c.body(1), c.body(httpBatch)
	var took []float64
	for begun := time.Now(); time.Since(begun) < *httpTime/2 && !s.t.Failed(); {
		sent := time.Now()
		s.write(c, one, 1)
		took = append(took, millis(time.Since(sent)))
	}
	var records atomic.Int64
	var clients sync.WaitGroup
	busy, begun := s.cpu(), time.Now()
	for range httpClients {
		clients.Go(func() {
			for time.Since(begun) < *httpTime && !s.t.Failed() {
				s.write(c, batch, httpBatch)
				records.Add(httpBatch)
			}
		})
	}
	clients.Wait()
	if s.t.Failed() {
		s.t.FailNow()
	}
	n := float64(records.Load())
	into.p50, into.rate = append(into.p50, middle(took)), append(into.rate, n/time.Since(begun).Seconds())
	into.cpu = append(into.cpu, 1000*millis(s.cpu()-busy)/n)
}

// warmProxy returns the user's proxy, once its JVM and the broker's have compiled their hot code.
func warmProxy(t *testing.T) *httpServer {
	var processes []process
	for text := range strings.SplitSeq(*proxyPIDs, ",") {
		pid, err := strconv.Atoi(text)
		if err != nil {
			t.Fatalf("-rest-proxy needs -rest-proxy-pids, such as 17,42: %v", err)
		}
		processes = append(processes, process(pid))
	}
	s := newHTTPServer(t, strings.TrimSuffix(*proxyURL, "/"), processes...)
	s.do("POST", "/v3/clusters/CLUSTER/topics", "application/json",
		fmt.Appendf(nil, `{"topic_name":%q,"partitions_count":6,"replication_factor":1}`, s.topic))
	calls := httpCalls()[1:]
	warming := make([]httpSamples, len(calls))
	for begun := time.Now(); time.Since(begun) < *proxyWarmUp; {
		for i, c := range calls {
			s.round(c, &warming[i])
		}
	}
	for i, c := range calls {
		t.Logf("the proxy's warm-up, %s: %.2f ms, %.0f records/s", c.name, warming[i].p50, warming[i].rate)
	}
	return s
}

// The clients share the cores with the servers. Confluent's REST Proxy is in no public package
// registry, so only a user who has one can compare with it. The two then take turns.
func TestHTTPProduce(t *testing.T) {
	f, beside := newMetricTable(t, "http"), &metricTable{}
	var proxy *httpServer
	if *proxyURL != "" {
		beside, proxy = newMetricTable(t, "rest-proxy"), warmProxy(t)
		beside.baseline = "REST Proxy and Kafka"
	}
	addr := freeAddrs(t)[0]
	cluster := proc.NewCluster(t, 1, "karst.rest.addr="+addr)
	cluster.Start()
	k := newHTTPServer(t, "http://"+addr, process(cluster.Broker(1).PID()))
	createTopics(t, connect(t, cluster.Broker(1).Addr), 6, k.topic)

	calls := httpCalls()
	ours, theirs := make([]httpSamples, len(calls)), make([]httpSamples, len(calls))
	for range httpRounds {
		for i, c := range calls {
			k.round(c, &ours[i])
			if proxy != nil && i > 0 {
				proxy.round(c, &theirs[i])
			}
		}
	}
	for i, c := range calls {
		one, batches := c.name+", one record of 1 KiB: p50", fmt.Sprintf("%s, batches of %d", c.name, httpBatch)
		a, b := ours[i], theirs[i]
		t.Logf("%s: Karst %.2f, the proxy %.2f", c.name, a, b)
		f.add(one, middle(a.p50), "ms").atMost(1)
		f.add(batches, middle(a.rate), "records/s").atLeast(50_000)
		if b.p50 != nil {
			beside.addPair(one, middle(a.p50), middle(b.p50), "ms").atMost(1)
			beside.addPair(batches, middle(a.rate), middle(b.rate), "records/s").atLeast(1)
			beside.addPair(batches+": CPU per record", middle(a.cpu), middle(b.cpu), "µs").atMost(1)
		}
	}
}
