package process

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestEmptyBrokerAtADeadBrokersAddressNeedsAnID(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	c.Start()
	c.AwaitHealth()
	b := c.Broker(3)
	empty := func(flags ...string) {
		b.Kill()
		e2ekit.NoError(t, os.RemoveAll(b.Data))
		b.SetFlags(append(flags, "--join", c.GossipSeeds())...)
	}
	empty()
	b.StartWithoutWaiting()
	testkit.Eventually(t, "the empty broker has ended or joined", func() bool { return !b.Running() || b.ReportedReady() })
	if b.Running() {
		t.Fatalf("it has joined:\n%s", c.MustKctl("cluster", "members"))
	}
	e2ekit.RequireText(t, b.Log(), "set node.id=3 to replace that broker")

	b.AddSettings("node.id=3") // on the directory that the failed startup has left
	b.Start()
	c.AwaitHealth()

	b.AddSettings("node.id=7")
	empty()
	b.Start()
	proc.AwaitKctl(t, c, "broker 7 now uses the same address", "doctor", "--only", "broker-down", "-o", "json")
	c.AddBroker(0).Start() // at an address of its own, a broker still needs no id
}

func TestABrokerWithoutMetadataKeepsTheIdentityOfItsLogs(t *testing.T) {
	testkit.SlowParallel(t)
	c, other := proc.NewCluster(t, 3), proc.NewCluster(t, 1)
	c.Start()
	other.Start()
	c.AwaitHealth()
	c.MustShell("kctl topic create t -p 3 -r 1 && for p in 0 1 2; do echo kept | kctl produce t -p $p; done")
	for _, b := range c.Brokers {
		b.Kill()
		b.SetFlags("--bootstrap-expect", "3", "--join", c.GossipSeeds())
	}
	survivor := c.RecoverMetadata(c.Broker(3))

	// A failed startup must store nothing that prevents a correct one from working.
	b := c.Broker(2)
	b.SetFlags()
	e2ekit.RequireText(t, b.ExpectStartFailure("--id", "4", "--bootstrap"), "belongs to broker 2, but this broker was started with --id 4")
	e2ekit.RequireText(t, b.ExpectStartFailure("--join", other.GossipSeeds()), "correct --join")
	other.Broker(1).Stop()
	survivor.Start() // only now, or its gossip could reach the broker before the other cluster's
	b.SetFlags("--join", c.GossipSeeds())
	e2ekit.RequireText(t, b.ExpectStartFailure("--id", "4"), "belongs to broker 2, but this broker was started with --id 4")
	c.Start()
	c.AwaitHealth()
	if read := c.MustKctl("consume", "t", "-s", "start", "--exit"); strings.Count(read, "kept") != 3 {
		t.Errorf("the topic has:\n%s", read)
	}
}

func TestBootstrappingBrokersUseTheIDsOfFormattedLogDirectories(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	for i, b := range c.Brokers {
		dir := t.TempDir()
		meta := fmt.Appendf(nil, "version=1\nnode.id=%d\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n", 11+i)
		e2ekit.NoError(t, os.WriteFile(filepath.Join(dir, "meta.properties"), meta, 0o600))
		b.AddSettings("log.dirs=" + dir)
		b.SetFlags("--bootstrap-expect", "3", "--join", c.GossipSeeds())
	}
	c.Start()
	c.AwaitHealth()
	e2ekit.RequireText(t, c.MustKctl("broker", "describe", "13"), c.Brokers[2].Addr)
}

func TestStandaloneBrokerWithAnotherIDGetsJoinInstructions(t *testing.T) {
	t.Parallel()
	alone := proc.New(t, proc.Options{})
	alone.Start()
	alone.Stop()
	b := proc.New(t, proc.Options{Data: alone.Data, Clustered: true})
	e2ekit.RequireText(t, b.ExpectStartFailure("--id", "2", "--bootstrap-expect", "3", "--join", b.Gossip), "--forget-cluster")
}

func TestBrokerThatStartedStandaloneCanJoin(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 1)
	c.Start()
	dir := t.TempDir()
	logDirs := "log.dirs=" + dir + "/a," + dir + "/b"
	b := c.AddBroker(2, logDirs)
	config := filepath.Join(dir, "server.properties")
	e2ekit.NoError(t, os.WriteFile(config, []byte("karst.data="+b.Data+"\n"+logDirs), 0o600))
	forget := []string{"cluster", "recover", "--forget-cluster", "--config", config}
	rejected := func(text string, args ...string) {
		t.Helper()
		if _, printedText, status := c.Kctl(args...); status == 0 || !strings.Contains(printedText, text) {
			t.Fatalf("kctl %v: status %d, %s", args, status, printedText)
		}
	}

	b.SetFlags()
	b.Start()
	c.MustShell("kctl topic create t -p 4 -b " + b.Addr + " && seq 100 | kctl produce t -b " + b.Addr)
	rejected("in use by another process", append(forget, "--yes")...)
	b.Kill()
	rejected("--config", "cluster", "recover", "--forget-cluster", "--data", b.Data, "--yes")
	rejected("--yes", forget...)
	e2ekit.RequireText(t, c.MustKctl(append(forget, "--dry-run")...), "would move aside", "1 topic")
	printedText := c.MustKctl(append(forget, "--yes")...)

	b.SetFlags("--id", "2", "--join", c.GossipSeeds())
	b.Start()
	c.AwaitHealth()
	if topics := c.MustKctl("topic", "list", "-o", "name", "-b", b.Addr); topics != "" {
		t.Errorf("the joined broker has the topics %q", topics)
	}
	b.Stop()
	rejected("is not the only broker", append(forget, "--yes")...)

	where := regexp.MustCompile(`--data (\S+) --set (\S+)`).FindStringSubmatch(strings.ReplaceAll(printedText, "'", ""))
	old := proc.New(t, proc.Options{Data: where[1], Settings: []string{where[2]}, Clustered: true})
	old.Start()
	if read := c.MustKctl("consume", "t", "-s", "start", "--exit", "-b", old.Addr); len(strings.Fields(read)) != 100 {
		t.Errorf("the data that was set aside has:\n%s", read)
	}
}
