//go:build ostest

package process

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestOSDoctorReportsAnOfflineDirectory(t *testing.T) {
	testkit.NeedsRoot(t)
	c := healthyThree(t)
	c.MustKctl("topic", "create", "t", "-p", "1", "-r", "3", "--config", "karst.durability=fsync")
	c.AwaitHealth()
	cl := e2ekit.Client(t, c.Broker(1).Addr)
	e2ekit.Produce(t, cl, "t", 0, 10, 20)
	b := c.Broker(2)
	b.AwaitJournalInUse(func() { e2ekit.Produce(t, cl, "t", 0, 1, 20) })
	logs, s := b.LogDir(), failSyncs(t, b, "t")
	e2ekit.Produce(t, cl, "t", 10, 20, 20)
	b.Await("take the directory offline", func() bool { return strings.Contains(b.Log(), "input/output error") })
	s.detach()

	doctor := proc.AwaitKctl(t, c, "under-replicated", "doctor")
	e2ekit.RequireText(t, strings.Join(strings.Fields(doctor), " "),
		"critical dir-offline broker 2 "+logs, "input/output error", "then restart the broker", "under-replicated broker 2")
	proc.AwaitKctl(t, c, logs+" is offline", "cluster", "health")

	b.Kill()
	b.Start()
	c.AwaitHealth()
	c.MustKctl("doctor", "--only", "dir-offline")
}
