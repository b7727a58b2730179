package process

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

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
