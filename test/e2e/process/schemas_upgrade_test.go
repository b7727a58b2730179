package process

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// foreignSchema is a record of Confluent's registry.
func foreignSchema(id int32) *kgo.Record {
	return &kgo.Record{
		Topic: "_schemas", Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":"s%d","version":1,"magic":1}`, id),
		Value: fmt.Appendf(nil, `{"subject":"s%[1]d","version":1,"id":%[1]d,"schemaType":"JSON",`+
			`"schema":"{\"const\":%[1]d}","deleted":false}`, id),
	}
}

func TestTopicOfAnotherRegistryIsAdoptedAfterAnUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	proc.EachRelease(t, adoptRegistryTopic)
}

func adoptRegistryTopic(t *testing.T, released string, level int) {
	s := testCluster{t: t, Cluster: proc.NewCluster(t, 3)}
	s.SetBinary(released)
	first := s.Broker(1)
	hasProxy, proxy := level >= 3, proc.FreeAddrs(t)[0]
	if hasProxy {
		first.AddSettings("karst.rest.addr=" + proxy)
	}
	s.Start()
	s.AwaitHealth()
	key := normalKey
	if level == 3 {
		key = spelledKey
	}
	if hasProxy {
		s.topic("own", 1)
		requireProxyKey(s, proxy, key)
	}
	s.topic("_schemas", 1, "cleanup.policy=compact")
	var last int32
	writeForeign := func() {
		last++
		e2ekit.NoError(t, s.client().ProduceSync(e2ekit.Within(t), foreignSchema(last)).FirstErr())
	}
	writeForeign()

	s.Upgrade()
	s.AwaitHealth()
	const body = `{"schemaType":"JSON","schema":"{\"pattern\":\"^(?!no)\"}"}`
	e2ekit.RequireText(t, e2ekit.AwaitRegistry(t, first, 422, "POST", "/subjects/own/versions", body), "kctl schema adopt")
	writeForeign()

	e2ekit.AwaitRegistry(t, first, http.StatusOK, "POST", kctlmsg.RegistryTopicPath, "")
	last++
	e2ekit.RequireText(t, e2ekit.AwaitRegistry(t, s.Broker(2), http.StatusOK, "POST", "/subjects/own/versions", body),
		fmt.Sprintf(`"id":%d,`, last))
	e2ekit.RequireText(t, e2ekit.AwaitRegistry(t, s.Broker(3), http.StatusOK, "GET", "/schemas", ""), `{\"const\":1}`, `{\"const\":2}`)
	if hasProxy {
		requireProxyKey(s, proxy, key)
	}
	if level == 3 {
		e2ekit.RequireText(t, e2ekit.AwaitRegistry(t, first, http.StatusOK, "POST", "/subjects/own/versions", body),
			"is not enforced while karst.json.confluent is false")
		requireJSONWaitsForTheSetting(s, proxy, last)
	}

	e2ekit.AwaitRegistry(t, s.Broker(3), http.StatusOK, "DELETE", kctlmsg.RegistryTopicPath, "")
	writeForeign()
	records := e2ekit.Read(t, first.Addr, "_schemas")
	if n := len(records); n != int(last) || !strings.Contains(string(records[n-2].Key), `"subject":"own"`) {
		t.Errorf("the topic has %d records for %d ids", n, last)
	}
}

const spelledKey, normalKey = `"a\/b"`, `"a/b"`

func requireProxyKey(s testCluster, proxy, want string) {
	s.t.Helper()
	resp, err := http.Post("http://"+proxy+"/topics/own", "application/vnd.kafka.json.v2+json",
		strings.NewReader(`{"records":[{"key":`+spelledKey+`}]}`))
	if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
		s.t.Fatal(resp, err)
	}
	if records := e2ekit.Read(s.t, s.Broker(1).Addr, "own"); string(records[len(records)-1].Key) != want {
		s.t.Errorf("the key is %s, want %s", records[len(records)-1].Key, want)
	}
}

// requireJSONWaitsForTheSetting takes the id of a schema whose pattern uses a lookahead to reject
// "no".
func requireJSONWaitsForTheSetting(s testCluster, proxy string, id int32) {
	e2ekit.RequireText(s.t, s.AwaitFinding("setting-outdated").Subject, "karst.json.confluent")
	produce := fmt.Sprintf(`echo '"no"' | kctl produce own --value-schema id:%d`, id)
	s.MustShell(produce)
	requireProxyKey(s, proxy, spelledKey)
	s.ApplyDoctorFix("setting-outdated")
	s.MustKctl("config", "set", "broker", "default", "karst.json.confluent=true")
	s.MustShell("{ " + produce + " 2>&1 || true; } | grep 'does not match the pattern'")
	requireProxyKey(s, proxy, normalKey)
	s.MustKctl("config", "unset", "broker", "default", "karst.json.confluent")
}

func TestRegistryTopicGainsReplicasAsBrokersJoin(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.Start()
	e2ekit.AwaitRegistry(t, c.Broker(1), http.StatusOK, "POST", "/subjects/s/versions", `{"schema":"\"int\""}`)
	c.AddBroker(2).Start()
	c.AddBroker(3).Start()
	admin := kadm.NewClient(e2ekit.Client(t, c.Broker(1).Addr))
	testkit.Eventually(t, "three replicas are in sync, and two must be", func() bool {
		topics, err := admin.ListTopics(e2ekit.Within(t), "_schemas")
		out, _, _ := c.Kctl("config", "get", "topic", "_schemas", "-o", "csv")
		return err == nil && len(topics["_schemas"].Partitions[0].ISR) == 3 && strings.Contains(out, "min.insync.replicas,2")
	})
}
