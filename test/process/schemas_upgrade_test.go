package process

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/test/internal/proc"
)

// awaitRegistry repeats a call at one broker until its answer has a status, and returns the answer.
func awaitRegistry(t *testing.T, b *proc.Broker, status int, method, uri, body string) (answer string) {
	t.Helper()
	cl := client(t, b.Addr, kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"))
	defer cl.Close()
	q := private.SchemaCall{Method: method, URI: uri, Body: []byte(body)}
	for ctx := within(t); ; time.Sleep(20 * time.Millisecond) {
		a, err := private.Schemas.Call(ctx, cl.SeedBrokers()[0], q)
		if a.Status == status {
			return string(a.Body)
		} else if ctx.Err() != nil || a.Status != 0 && a.Status < 500 {
			t.Fatalf("%s %s: %d %s %v, want %d", method, uri, a.Status, a.Body, err, status)
		}
	}
}

// foreignSchema is a record of Confluent's registry.
func foreignSchema(id int32) *kgo.Record {
	return &kgo.Record{
		Topic: "_schemas", Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":"s%d","version":1,"magic":1}`, id),
		Value: fmt.Appendf(nil, `{"subject":"s%[1]d","version":1,"id":%[1]d,"schemaType":"JSON",`+
			`"schema":"{\"const\":%[1]d}","deleted":false}`, id),
	}
}

func TestAnotherRegistryOutlivesTheUpgradeAndGetsItsTopicBack(t *testing.T) {
	testkit.SlowParallel(t)
	proc.EachReleaseFrom(t, 1, func(t *testing.T, released string, level int) {
		aged := newAgedCluster(t, released)
		s := mirrorSite{t: t, Cluster: aged.c}
		restart := func(b *proc.Broker, binary string) {
			b.Stop()
			b.SetBinary(binary)
			s.whole()
		}
		hasProxy, proxy := level >= 3, proc.FreeAddrs(t)[0]
		if hasProxy {
			s.Broker(1).AddSettings("karst.rest.addr=" + proxy)
			restart(s.Broker(1), released)
		}
		key := normalKey
		if level == 3 {
			key = spelledKey
		}
		if hasProxy {
			s.topic("own", 1)
			demandKeyOfProxy(s, proxy, key)
		}
		s.topic("_schemas", 1, "cleanup.policy=compact")
		var last atomic.Int32
		writeForeign := func(cl *kgo.Client) {
			if err := cl.ProduceSync(within(t), foreignSchema(last.Load()+1)).FirstErr(); err != nil {
				t.Errorf("the other registry's write of id %d: %v", last.Load()+1, err)
			}
			last.Add(1)
		}
		ctx, stop := context.WithCancel(t.Context())
		var foreign sync.WaitGroup
		defer foreign.Wait()
		defer stop()
		foreign.Go(func() {
			for cl := s.client(); ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
				writeForeign(cl)
			}
		})

		first := s.Broker(1)
		restart(first, proc.Binary(t))
		restart(s.Broker(2), proc.Binary(t))
		if level >= 3 { // the registry's level
			awaitRegistry(t, first, http.StatusOK, "GET", "/subjects", "")
		} else {
			demandText(t, awaitRegistry(t, first, http.StatusServiceUnavailable, "GET", "/subjects", ""), "broker 3")
		}
		restart(s.Broker(3), proc.Binary(t))
		const body = `{"schemaType":"JSON","schema":"{\"pattern\":\"^(?!no)\"}"}`
		demandText(t, awaitRegistry(t, first, 422, "POST", "/subjects/own/versions", body), "kctl schema adopt")
		before := last.Load()
		testkit.Eventually(t, "the other registry goes on", func() bool { return last.Load() > before+1 })
		stop()
		foreign.Wait()

		awaitRegistry(t, first, http.StatusOK, "POST", private.RegistryTopicPath, "")
		own := last.Add(1)
		demandText(t, awaitRegistry(t, s.Broker(2), http.StatusOK, "POST", "/subjects/own/versions", body),
			fmt.Sprintf(`"id":%d,`, own))
		all := awaitRegistry(t, s.Broker(3), http.StatusOK, "GET", "/schemas", "")
		for id := int32(1); id < own; id++ {
			demandText(t, all, fmt.Sprintf(`{\"const\":%d}`, id))
		}
		if hasProxy {
			demandKeyOfProxy(s, proxy, key)
		}
		if level == 3 {
			demandText(t, awaitRegistry(t, first, http.StatusOK, "POST", "/subjects/own/versions", body),
				"is not enforced while karst.json.confluent is false")
			demandJSONWaitsForTheSetting(s, proxy, own)
		}
		awaitRegistry(t, s.Broker(3), http.StatusOK, "DELETE", private.RegistryTopicPath, "")

		for _, b := range s.Brokers {
			restart(b, released)
		}
		aged.end()
		writeForeign(s.client())
		s.MustKctl("topic", "alter", "_schemas", "-c", "segment.ms=3600000") // it knows all settings there
		records := read(t, first.Addr, "_schemas")
		if n := len(records); n != int(last.Load()) || !strings.Contains(string(records[n-2].Key), `"subject":"own"`) {
			t.Errorf("the release has %d records for %d ids", n, last.Load())
		}
	})
}

const spelledKey, normalKey = `"a\/b"`, `"a/b"`

func demandKeyOfProxy(s mirrorSite, proxy, want string) {
	s.t.Helper()
	resp, err := http.Post("http://"+proxy+"/topics/own", "application/vnd.kafka.json.v2+json",
		strings.NewReader(`{"records":[{"key":`+spelledKey+`}]}`))
	if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
		s.t.Fatal(resp, err)
	}
	if records := read(s.t, s.Broker(1).Addr, "own"); string(records[len(records)-1].Key) != want {
		s.t.Errorf("the key is %s, want %s", records[len(records)-1].Key, want)
	}
}

// demandJSONWaitsForTheSetting takes the id of a schema whose pattern looks ahead to refuse "no".
func demandJSONWaitsForTheSetting(s mirrorSite, proxy string, id int32) {
	demandText(s.t, s.AwaitFinding("setting-outdated").Subject, "karst.json.confluent")
	produce := fmt.Sprintf(`echo '"no"' | kctl produce own --value-schema id:%d`, id)
	s.MustShell(produce)
	demandKeyOfProxy(s, proxy, spelledKey)
	s.FollowAdvice("setting-outdated")
	s.MustKctl("config", "set", "broker", "default", "karst.json.confluent=true")
	s.MustShell("{ " + produce + " 2>&1 || true; } | grep 'does not match the pattern'")
	demandKeyOfProxy(s, proxy, normalKey)
	s.MustKctl("config", "unset", "broker", "default", "karst.json.confluent")
}

func TestTheRegistrysTopicGainsReplicasAsBrokersJoin(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.Start()
	awaitRegistry(t, c.Broker(1), http.StatusOK, "POST", "/subjects/s/versions", `{"schema":"\"int\""}`)
	c.Add(2).Start()
	c.Add(3).Start()
	admin := kadm.NewClient(client(t, c.Broker(1).Addr))
	testkit.Eventually(t, "three replicas are in sync, and two must be", func() bool {
		topics, err := admin.ListTopics(within(t), "_schemas")
		out, _, _ := c.Kctl("config", "get", "topic", "_schemas", "-o", "csv")
		return err == nil && len(topics["_schemas"].Partitions[0].ISR) == 3 && strings.Contains(out, "min.insync.replicas,2")
	})
}
