package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestOversizedConfigValueFromAReleaseCanBeRemoved(t *testing.T) {
	testkit.SlowParallel(t)
	released := proc.ReleaseBinary(t, "0.7.0") // the last release that stores such a value
	pairs := make([]string, 6000)
	for i := range pairs {
		pairs[i] = fmt.Sprint(i, ":1")
	}
	oversized := partitionops.LeaderThrottledReplicasConfig + "=" + strings.Join(pairs, ",")
	c := proc.NewCluster(t, 1)
	b := c.Broker(1)
	c.SetBinary(released)
	c.Start()
	c.MustKctl("topic", "create", "t", "-c", oversized, "-c", "retention.ms=86400000")
	c.Upgrade()

	e2ekit.RequireText(t, c.MustKctl("config", "get", "topic", "t"), "86400000", "(hidden)")
	c.MustKctl("config", "set", "topic", "t", "retention.ms=172800000")
	e2ekit.RequireText(t, c.MustKctl("kafka-topics", "--bootstrap-server", b.Addr, "--describe"),
		"retention.ms=172800000", partitionops.LeaderThrottledReplicasConfig+"=null")
	exported := certstest.WriteTempFile(t, c.MustKctl("export"))
	c.MustKctl("apply", "-f", exported, "--prune", "--yes")
	e2ekit.RequireText(t, c.MustKctl("config", "list"), partitionops.LeaderThrottledReplicasConfig)
	e2ekit.RequireText(t, c.MustKctl("apply", "-f", certstest.WriteTempFile(t, "topics: [{name: t}]"), "--prune", "--dry-run"), "[hidden]")
	e2ekit.RequireText(t, c.MustKctl("config", "unset", "topic", "t", partitionops.LeaderThrottledReplicasConfig), "[hidden]", "done")
	if all := c.MustKctl("config", "list"); strings.Contains(all, partitionops.LeaderThrottledReplicasConfig) {
		t.Errorf("the value is still set:\n%s", all)
	}
}
