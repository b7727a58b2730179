package process

import (
	"net"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// This simulates a pod whose name still resolves to its old address.
func TestBrokerReportsThatTheLeaderCannotReachIt(t *testing.T) {
	testkit.SlowParallel(t)
	c := healthyThree(t)
	old, err := net.Listen("tcp", "127.0.0.1:0") // nothing responds there
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	b := c.Broker(controller(t, c)%3 + 1)
	b.Kill()
	b.AllocateAddrs()
	b.AddSettings("karst.cluster.advertise=" + old.Addr().String())
	b.StartWithoutWaiting()
	b.Await("name the cause", func() bool {
		_, reason := b.Readyz()
		return strings.Contains(reason, "cannot reach this broker; check that "+old.Addr().String())
	})
	b.Kill()
}
