//go:build ostest

package process

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// A follower's metadata log hangs. The broker reports it and recovers; it exits only at karst.metadata.stall.ms.
func TestOSStalledMetadataLog(t *testing.T) {
	testkit.NeedsRoot(t)
	c := healthyThree(t)
	lead := controller(t, c)
	id := lead%3 + 1
	b := c.Broker(id)
	hang := func(topic string) *strace {
		s := attach(t, b, "-P", filepath.Join(b.Data, "raft", "raft.db"), "-P", filepath.Join(b.Data, "raft", "raft.journal"),
			"-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=120000000")
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: 1}}
		dial(t, c.Broker(lead).Addr).roundTrip(req)
		return s
	}
	s := hang("a")
	out := proc.AwaitKctl(t, c, "metadata-stalled", "doctor", "--only", "metadata-stalled,metadata-lag")
	e2ekit.RequireText(t, out, "metadata-lag", fmt.Sprint("broker ", id))
	b.Await("outlast a second overdue write", func() bool { return b.Metric("karst_quorum_store_failures_total") >= 2 })
	s.detach()
	proc.AwaitKctl(t, c, "nothing to do", "doctor", "--only", "metadata-stalled,metadata-lag,broker-down")

	c.MustKctl("config", "set", "broker", "default", "karst.metadata.stall.ms=10000")
	tracer := hang("b").cmd.Process
	defer func() { _ = tracer.Kill() }() // strace cannot detach from a process that exits in a delayed call
	testkit.Eventually(t, "the broker gives up", func() bool {
		return strings.Contains(b.Log(),
			"did not complete within 10s; writes have been blocked for longer than karst.metadata.stall.ms")
	})
}
