package upgrade

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestTopicOfAnotherRegistryIsAdoptedAfterAnUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	proc.EachRelease(t, adoptRegistryTopic)
}

func adoptRegistryTopic(t *testing.T, released string, level int) {
	s := e2ekit.ClusterDriver{T: t, Cluster: proc.NewCluster(t, 3)}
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
		s.CreateTopic("own", 1)
		requireProxyKey(s, proxy, key)
	}
	s.CreateTopic("_schemas", 1, "cleanup.policy=compact")
	var last int32
	writeForeign := func() {
		last++
		e2ekit.NoError(t, s.Client().ProduceSync(e2ekit.Within(t), e2ekit.ConfluentSchemaRecord(last)).FirstErr())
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

func requireProxyKey(s e2ekit.ClusterDriver, proxy, want string) {
	s.T.Helper()
	resp, err := http.Post("http://"+proxy+"/topics/own", "application/vnd.kafka.json.v2+json",
		strings.NewReader(`{"records":[{"key":`+spelledKey+`}]}`))
	if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
		s.T.Fatal(resp, err)
	}
	if records := e2ekit.Read(s.T, s.Broker(1).Addr, "own"); string(records[len(records)-1].Key) != want {
		s.T.Errorf("the key is %s, want %s", records[len(records)-1].Key, want)
	}
}

// requireJSONWaitsForTheSetting takes the id of a schema whose pattern uses a lookahead to reject
// "no".
func requireJSONWaitsForTheSetting(s e2ekit.ClusterDriver, proxy string, id int32) {
	e2ekit.RequireText(s.T, s.AwaitFinding("setting-outdated").Subject, "karst.json.confluent")
	produce := fmt.Sprintf(`echo '"no"' | kctl produce own --value-schema id:%d`, id)
	s.MustShell(produce)
	requireProxyKey(s, proxy, spelledKey)
	s.ApplyDoctorFix("setting-outdated")
	s.MustKctl("config", "set", "broker", "default", "karst.json.confluent=true")
	s.MustShell("{ " + produce + " 2>&1 || true; } | grep 'does not match the pattern'")
	requireProxyKey(s, proxy, normalKey)
	s.MustKctl("config", "unset", "broker", "default", "karst.json.confluent")
}
