package powerloss

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// registry returns the first answer to a call that is no failure of the registry.
func (s *testCluster) registry(method, uri, body string) (respBody string) {
	cl := s.NewClient()
	defer cl.Close()
	testkit.Eventually(s, "the registry answers", func() bool {
		a, err := kctlmsg.Schemas.Call(s.Ctx(), cl, kctlmsg.SchemaRequest{Method: method, URI: uri, Body: []byte(body)})
		respBody = string(a.Body)
		return err == nil && a.Status < 500
	})
	return respBody
}

// Clients cache an id as soon as they have it, so it must not go to another schema after a power
// cut, whatever the brokers' default is.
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
