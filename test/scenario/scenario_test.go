//go:build virtualclock

package scenario

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/testcluster"
	"github.com/karstlog/karst/test/internal/workload"
)

var (
	first  = flag.Uint64("first", 1, "the first seed")
	months = flag.Uint64("months", 1, "how many ordinary months")
	faults = flag.Uint64("faults", 1, "how many fault scenarios")
	logs   = flag.Bool("logs", false, "show the brokers' logs")
)

// scenario is a cluster with its webhook, and the history of its clients.
type scenario struct {
	testcluster.Cluster
	load      *workload.Load
	apps      []*app
	incidents []*incident // those that may be reported to the webhook

	mu       sync.Mutex
	received []webhookMessage // by the webhook
}

func eachSeed(t *testing.T, n uint64, runSeed func(*testing.T, *rand.Rand)) {
	for seed := *first; seed < *first+n; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testcluster.RunOnVirtualClock(t, func(t *testing.T) { runSeed(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func startScenario(t *testing.T, brokers int, opts ...testcluster.Option) *scenario {
	s := &scenario{}
	s.Cluster = testcluster.Start(t, brokers, testcluster.WithWebhook(s), testcluster.WithLogWriter(brokerLog{t}),
		testcluster.CombineOptions(opts...))
	s.load = workload.New(t, s.Addresses(), append(s.DialOptions(), kgo.MetadataMinAge(250*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }))...)
	return s
}

// brokerLog fails the test if a follower finds that its leader has lost records.
type brokerLog struct{ t *testing.T }

func (l brokerLog) Write(line []byte) (int, error) {
	if testkit.IsDataLossLogLine(string(line)) {
		l.t.Errorf("%s", line)
	} else if *logs {
		return l.t.Output().Write(line)
	}
	return len(line), nil
}

// ServeHTTP is the webhook.
func (s *scenario) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var m alertstate.Message
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil { // its sender may have been killed
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.logf("the webhook gets %.200q", m.Text)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.received = append(s.received, webhookMessage{m, time.Now()})
}

func (s *scenario) messages() []webhookMessage {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received
}

// logf logs a step with the date, and with the history's time, which anomalies refer to.
func (s *scenario) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(s.T.Output(), "%s %10s  %s\n", s.Wall().UTC().Format("Jan 02 15:04"),
		s.load.Now().Round(time.Millisecond), fmt.Sprintf(format, args...))
}

// create creates a topic with the brokers' default replication factor and min.insync.replicas.
func (s *scenario) create(topic string, partitions int32, pairs ...string) {
	s.T.Helper()
	configs := map[string]*string{}
	for name, value := range testcluster.ParseSettings(pairs...) {
		configs[name] = &value
	}
	_, err := s.Admin.CreateTopic(s.Ctx(), partitions, -1, configs, topic)
	s.Must(err)
	s.AwaitLatestMetadata()
}

// deliveries checks what the applications have received so far.
func (s *scenario) deliveries() []check.Anomaly {
	var readers []check.ConsumerSpec
	for _, a := range s.apps {
		readers = append(readers, a.ConsumerSpec)
	}
	return check.Deliveries(s.load.History(), readers...)
}

// finish gives the applications time for the last records, and stops them. No write may have taken
// longer than maxStall.
func (s *scenario) finish(maxStall time.Duration) {
	s.T.Helper()
	s.load.Stop()
	for end := time.Now().Add(deliveryTimeout); len(s.deliveries()) > 0 && time.Now().Before(end); {
		time.Sleep(2 * time.Second)
	}
	for _, a := range s.apps {
		a.stop()
	}
	workload.ReportAnomalies(s.T, s.deliveries())
	workload.ReportAnomalies(s.T, check.Liveness(s.load.History(), check.LivenessOptions{Grace: maxStall, MaxLatency: maxStall}))
}
