//go:build ostest

package process

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

func TestOSDoctorReportsAnOfflineDirectory(t *testing.T) {
	testkit.NeedsRoot(t)
	c := healthyThree(t)
	c.MustKctl("topic", "create", "t", "-p", "1", "-r", "3", "--config", "karst.durability=fsync")
	c.AwaitHealth()
	cl := client(t, c.Broker(1).Addr)
	produce(t, cl, "t", 0, 10, 20)
	b := c.Broker(2)
	b.AwaitJournal(func() { produce(t, cl, "t", 0, 1, 20) })
	logs, s := b.LogDir(), failSyncs(t, b, "t")
	produce(t, cl, "t", 10, 20, 20)
	b.Await("take the directory offline", func() bool { return strings.Contains(b.Log(), "input/output error") })
	s.detach()

	doctor := awaitKctl(t, c, "under-replicated", "doctor")
	requireText(t, strings.Join(strings.Fields(doctor), " "),
		"critical dir-offline broker 2 "+logs, "input/output error", "then restart the broker", "under-replicated broker 2")
	awaitKctl(t, c, logs+" is offline", "cluster", "health")

	b.Kill()
	b.Start()
	c.AwaitHealth()
	c.MustKctl("doctor", "--only", "dir-offline")
}
