package powerloss

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// registry retries a call, and returns the first response that is not a failure of the registry.
func (s *testCluster) registry(method, uri, body string) (respBody string) {
	cl := s.NewClient()
	defer cl.Close()
	testkit.Eventually(s, "the registry answers", func() bool {
		a, err := kctlmsg.CallSchemaRegistry.Call(s.Ctx(), cl, kctlmsg.SchemaRegistryRequest{Method: method, URI: uri, Body: []byte(body)})
		respBody = string(a.Body)
		return err == nil && a.Status < 500
	})
	return respBody
}

// Clients cache a schema id as soon as they receive it, so the id must not be assigned to another
// schema after a power loss, whatever the brokers' default durability is.
func TestAcknowledgedSchemasSurvivePowerLoss(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		register := func(avro string, id int) {
			respBody := s.registry("POST", "/subjects/"+avro+"/versions", fmt.Sprintf(`{"schema":"\"%s\""}`, avro))
			if !strings.Contains(respBody, fmt.Sprintf(`"id":%d,`, id)) {
				s.Fatalf("%s gets %s, want id %d", avro, respBody, id)
			}
		}
		register("int", 1)
		register("long", 2)
		s.powerCycle()
		s.want(s.registry("GET", "/schemas/ids/2/schema", ""), `"long"`)
		register("string", 3)
	}, "karst.durability="+unsynced)
}
