package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/proc"
)

// registryLoad runs eight writers of the schema registry, and a reader for each broker.
type registryLoad struct {
	t       *testing.T
	c       *proc.Cluster
	stop    context.CancelFunc
	running sync.WaitGroup

	mu    sync.Mutex
	acked []state.Version
	times []time.Time // of acked
}

func startRegistryLoad(t *testing.T, c *proc.Cluster) *registryLoad {
	ctx, stop := context.WithCancel(t.Context())
	r := &registryLoad{t: t, c: c, stop: stop}
	t.Cleanup(func() { stop(); r.running.Wait() })
	for w := range 8 {
		r.running.Go(func() { r.write(ctx, w) })
	}
	for _, b := range c.Brokers {
		r.running.Go(func() { r.read(ctx, b) })
	}
	r.awaitWrites()
	return r
}

func (r *registryLoad) connect(b *proc.Broker) *kgo.Client {
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "test"),
		kgo.RequestTimeoutOverhead(time.Minute))
	if err != nil {
		panic(err) // the options are constant
	}
	return cl
}

// callRegistry returns status 0 if the broker does not respond.
func callRegistry(ctx context.Context, cl *kgo.Client, method, uri string, body []byte) (status int, respBody []byte) {
	a, _ := kctlmsg.CallSchemaRegistry.Call(ctx, cl.SeedBrokers()[0], kctlmsg.SchemaRegistryRequest{Method: method, URI: uri, Body: body})
	return a.Status, a.Body
}

// write continues with another schema after a failure, so the outcome of the failed request stays
// unknown. Writers share subjects, so they also compete for versions.
func (r *registryLoad) write(ctx context.Context, w int) {
	cl := r.connect(r.c.Brokers[w%3])
	defer cl.Close()
	for i := 0; ctx.Err() == nil; i++ {
		text := fmt.Sprintf(`{"type":"record","name":"r","doc":"%d of %d","fields":[]}`, i, w)
		uri := fmt.Sprintf("/subjects/s%d/versions", i/4)
		status, respBody := callRegistry(ctx, cl, "POST", uri, state.EncodeJSON(state.Schema{Text: text}))
		var v state.Version
		if status == http.StatusOK && json.Unmarshal(respBody, &v) == nil && v.Text == text {
			r.mu.Lock()
			r.acked, r.times = append(r.acked, v), append(r.times, time.Now())
			r.mu.Unlock()
		} else if status != 0 && status < 500 {
			r.t.Errorf("POST %s: %s", uri, respBody)
		}
		time.Sleep(30 * time.Millisecond) // limits the rate
	}
}

// read requests the newest acknowledged id, which a stale broker is most likely to be missing.
func (r *registryLoad) read(ctx context.Context, b *proc.Broker) {
	cl := r.connect(b)
	defer cl.Close()
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if acked := r.snapshot(); len(acked) > 0 {
			v := acked[len(acked)-1]
			uri := fmt.Sprintf("/schemas/ids/%d/schema", v.ID)
			if rand.N(2) == 0 {
				uri = fmt.Sprintf("/subjects/%s/versions/%d/schema", v.Subject, v.Version)
			}
			short, cancel := context.WithTimeout(ctx, 200*time.Millisecond) // retries during a fault
			status, respBody := callRegistry(short, cl, "GET", uri, nil)
			cancel()
			if status != 0 && status < 500 && string(respBody) != v.Text {
				r.t.Errorf("GET %s at %s: %s, and %s was acknowledged", uri, b.Addr, respBody, v.Text)
			}
		}
	}
}

func (r *registryLoad) snapshot() []state.Version {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clip(r.acked)
}

func (r *registryLoad) awaitWrites() {
	n := len(r.snapshot())
	testkit.Eventually(r.t, "schemas are registered", func() bool { return len(r.snapshot()) >= n+24 })
}

// failLeader applies a fault to the leader of the registry's topic, until the other brokers have
// made progress without it.
func (r *registryLoad) failLeader(what string, begin, end func(id int)) {
	r.c.AwaitHealth()
	cl := r.connect(r.c.Brokers[0])
	defer cl.Close()
	var leader int
	testkit.Eventually(r.t, "the topic has a leader and three replicas in sync", func() bool {
		topics, err := kadm.NewClient(cl).ListTopics(kadm.WithAuthorizedOps(r.t.Context()), "_schemas")
		p := topics["_schemas"].Partitions[0]
		leader = int(p.Leader)
		return err == nil && leader > 0 && len(p.ISR) == 3
	})
	from := len(r.snapshot())
	begin(leader)
	r.awaitWrites()
	r.mu.Lock()
	var longestStall time.Duration
	for i := from; i < len(r.times); i++ {
		longestStall = max(longestStall, r.times[i].Sub(r.times[i-1]))
	}
	r.mu.Unlock()
	r.t.Logf("%s of the leader, broker %d: no write for %v", what, leader, roundMillis(longestStall))
	end(leader)
}

// checkSchemas compares each broker's schemas with those that were acknowledged.
func (r *registryLoad) checkSchemas() {
	r.c.AwaitHealth()
	r.awaitWrites()
	r.stop()
	r.running.Wait()
	for _, b := range r.c.Brokers {
		cl := r.connect(b)
		var stored []state.Version
		testkit.Eventually(r.t, "the registry lists its schemas", func() bool {
			status, respBody := callRegistry(r.t.Context(), cl, "GET", "/schemas", nil)
			return status == http.StatusOK && json.Unmarshal(respBody, &stored) == nil
		})
		cl.Close()
		byID := map[int32]state.Version{}
		for _, v := range stored {
			if other, twice := byID[v.ID]; twice {
				r.t.Errorf("id %d has %s and %s", v.ID, other.Text, v.Text)
			}
			byID[v.ID] = v
		}
		for _, v := range r.acked {
			if got := byID[v.ID]; got.Text != v.Text || got.Subject != v.Subject || got.Version != v.Version {
				r.t.Errorf("%s has %+v, and %+v was acknowledged", b.Addr, got, v)
			}
		}
	}
	r.t.Logf("%d schemas were acknowledged", len(r.acked))
}

func TestSchemaRegistrySurvivesLeaderKillsAndPauses(t *testing.T) {
	testkit.Slow(t)
	c := newCluster(t)
	c.Start()
	c.AwaitHealth()
	r := startRegistryLoad(t, c)
	signal := func(s syscall.Signal) func(int) { return func(id int) { c.Broker(id).Signal(s) } }
	for range *rounds {
		r.failLeader("kill -9", func(id int) { c.Broker(id).Kill() }, func(id int) { c.Broker(id).Start() })
		r.failLeader("SIGSTOP", signal(syscall.SIGSTOP), signal(syscall.SIGCONT))
	}
	r.checkSchemas()
}
