package process

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// webhookReceiver records each message as its event, and each finding as "EVENT ID".
type webhookReceiver struct {
	mu     sync.Mutex
	isDown bool
	notes  []string
	tested time.Time // when the last test message arrived; the limit is one per second
}

func (c *webhookReceiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var m struct {
		Event    string
		Findings []struct{ ID string }
	}
	err := json.NewDecoder(r.Body).Decode(&m)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || c.isDown {
		m.Event = "refused " + m.Event
		w.WriteHeader(http.StatusServiceUnavailable)
	} else if m.Event == "test" {
		if time.Since(c.tested) < time.Second {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		c.tested = time.Now()
	}
	c.notes = append(c.notes, m.Event)
	for _, f := range m.Findings {
		c.notes = append(c.notes, fmt.Sprint(m.Event, " ", f.ID))
	}
}

func (c *webhookReceiver) setDown(isDown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isDown = isDown
}

func (c *webhookReceiver) count(note string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(c.notes), func(n string) bool { return n != note }))
}

func TestWebhookIsNotifiedOnceAcrossRestartsAndALostQuorum(t *testing.T) {
	testkit.SlowParallel(t)
	var chat webhookReceiver
	receiver := httptest.NewServer(&chat)
	t.Cleanup(receiver.Close)
	await := func(note string) { testkit.Eventually(t, note, func() bool { return chat.count(note) > 0 }) }
	c := proc.NewCluster(t, 3, "karst.notify.url="+receiver.URL+"/s3cret", "karst.notify.after.ms=2000",
		"karst.notify.heartbeat.url="+receiver.URL+"/s3cret", "karst.findings.interval.ms=500")
	c.Start()
	c.AwaitHealth()
	shown := c.MustKctl("notify", "test")
	if strings.Count(shown, "delivered") != 3 || chat.count("test") != 3 {
		t.Errorf("%d test messages have arrived:\n%s", chat.count("test"), shown)
	}
	await("heartbeat")
	c.MustKctl("topic", "create", "told", "-c", "unclean.leader.election.enable=true")
	await("began unclean-elections")

	chat.setDown(true)
	c.MustKctl("topic", "create", "waits", "-c", "min.insync.replicas=1")
	await("refused began")
	out, _, status := c.Kctl("notify", "test")
	if status != 10 || strings.Count(out, "503 Service") != 3 {
		t.Errorf("with a receiver that is down, the status is %d:\n%s", status, out)
	}
	for _, b := range c.Brokers {
		b.Stop()
		b.Start()
		c.AwaitHealth()
	}
	chat.setDown(false)
	await("began low-min-isr")
	c.MustKctl("topic", "delete", "told", "--yes")
	await("ended unclean-elections")
	c.MustKctl("topic", "delete", "waits", "--yes")
	await("ended low-min-isr")

	c.Broker(1).Stop()
	c.Broker(2).Stop()
	await("began no-controller")
	c.Broker(1).Start()
	await("ended no-controller")

	for _, id := range []string{"unclean-elections", "low-min-isr", "no-controller"} {
		if began, ended := chat.count("began "+id), chat.count("ended "+id); began != 1 || ended != 1 {
			t.Errorf("%s began %d times, and ended %d times", id, began, ended)
		}
	}
	shown += out + c.MustKctl("config", "get", "broker", "1", "--all")
	for _, b := range c.Brokers {
		stored, err := os.ReadFile(filepath.Join(b.Data, "findings.json"))
		if err != nil || strings.Contains(shown+b.Log()+string(stored), "s3cret") {
			t.Errorf("the address is shown, logged or stored (%v)", err)
		}
	}
}

func TestCrashLoopingBrokerRaisesAFinding(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.Start()
	b := c.Broker(1)
	for i, stop := range []func(){func() { b.Stop() }, b.Kill, b.Kill, b.Kill} {
		stop()
		b.Start()
		c.AwaitHealth()
		if found, _, _ := c.Findings("broker-crashing"); len(found) != i/3 {
			t.Errorf("after %d crashes: %+v", i, found)
		}
	}
}
