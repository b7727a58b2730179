package process

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// growToFive fills three brokers with topics of very different sizes, adds two more brokers, and
// calls balance under load. It then checks the result.
func growToFive(t *testing.T, g *balanceCluster, balance func()) {
	g.fill("clicks", 12, 900)
	g.fill("orders", 7, 200)
	g.fill("users", 3, 60)
	g.fill("audit", 1, 500)
	g.CreateTopic("idle", 20)
	stopLoad := g.startTxnLoad("payments", 6, true)
	g.await("three brokers are even", func() string { return g.imbalance(3) })
	before, stopWatching := g.placement(e2ekit.Within(t)).replicas(), g.watch()

	balance()
	g.await("five brokers are even", func() string { return g.imbalance(5) })
	g.await("a second run moves nothing", func() string {
		if out, printedText, status := g.Kctl("partition", "rebalance", "--detailed-exitcode"); status != 0 {
			return out + printedText
		}
		return ""
	})
	var sizes map[replica]int64
	var brokers map[int32]int64
	g.await("the old replicas are deleted", func() string {
		if sizes, brokers = g.sizes(); len(sizes) != len(before) {
			return fmt.Sprint(len(sizes), " logs")
		}
		return ""
	})
	stopLoad()

	var moved, total int64
	for r := range stopWatching() {
		var size int64
		for r.broker = 1; r.broker <= 5 && size == 0; r.broker++ {
			size = sizes[r]
		}
		moved += size
	}
	for _, size := range brokers {
		total += size
	}
	moved -= total // what was there before
	all := slices.Collect(maps.Values(brokers))
	apart, waste := float64(slices.Max(all))/float64(slices.Min(all))-1, float64(moved)/float64(total*2/5)
	t.Logf("bytes %v are %.1f %% apart; %.2f times the necessary bytes were moved", brokers, 100*apart, waste)
	if apart > 0.15 || waste > 1.2 || waste < 0.8 {
		t.Error("at most 15 % and 1.2 times are allowed")
	}
	if out := g.status(); strings.Contains(out, "rebalance") {
		t.Errorf("the advice stays:\n%s", out)
	}
}

func TestManualRebalanceFromThreeBrokersToFive(t *testing.T) {
	testkit.SlowParallel(t)
	g := newBalanceCluster(t, 3)
	growToFive(t, g, func() {
		g.grow(4, 5)
		g.awaitStatus("has 0 B in 0 replicas, but would have")
		g.await("doctor advises a rebalance, and broker list has the bytes", func() string {
			advice, _, _ := g.Kctl("doctor", "--only", "unbalanced")
			list, _, _ := g.Kctl("broker", "list", "-o", "json")
			var listed []struct{ Bytes int64 }
			if json.Unmarshal([]byte(list), &listed) != nil || len(listed) != 5 || listed[0].Bytes < 10<<20 ||
				listed[4].Bytes != 0 || !strings.Contains(advice, "kctl partition rebalance") {
				return advice + list + "."
			}
			return ""
		})
		_, printedText, _ := g.Kctl("partition", "rebalance", "--throttle", "1MiB/s")
		requirePlan(t, printedText, `5 +0 -> 3\d +0 -> 1\d +0 B -> \d\.\d MiB`, `about \d+s at 1.0 MiB/s`)

		// At this rate the reassignments would take hours. The second command changes the throttle.
		g.MustKctl("partition", "rebalance", "--yes", "--throttle", "1KiB/s")
		_, printedText, status := g.Kctl("partition", "reassign", "--status", "--wait", "--timeout", "3s")
		if status == 0 {
			t.Errorf("the moves have ended in spite of the throttle:\n%s", printedText)
		}
		_, printedText, _ = g.Kctl("partition", "rebalance")
		e2ekit.RequireText(t, printedText, "already being reassigned")
		g.MustKctl("partition", "rebalance", "--yes", "--throttle", "8MiB/s", "--wait", "--timeout", "2m")
		if settings := g.MustKctl("config", "list"); strings.Contains(settings, "throttled") {
			t.Errorf("throttles are left:\n%s", settings)
		}
	})
	shrinkToThree(t, g)
}

func requirePlan(t *testing.T, printedText, row, conclusion string) {
	t.Helper()
	if !regexp.MustCompile(`(?m)^` + row + `(?s:.*)` + conclusion).MatchString(printedText) {
		t.Errorf("the plan is\n%s", printedText)
	}
}

// shrinkToThree removes a live broker and a dead one. Both report their removal when they are
// restarted.
func shrinkToThree(t *testing.T, g *balanceCluster) {
	live, dead := g.Broker(5), g.Broker(4)
	_, printedText, _ := g.Kctl("cluster", "decommission", "5", "--dry-run", "--throttle", "1MiB/s")
	requirePlan(t, printedText, `5 +3\d -> 0 +1\d -> 0 .* -> 0 B`, `at 1.0 MiB/s(?s:.*)can be decommissioned`)
	g.MustKctl("cluster", "decommission", "5", "--yes", "--throttle", "20MiB/s")
	removed := regexp.MustCompile(`INFO.*this broker was removed`)
	if status := live.AwaitExit(); status != 0 || !removed.MatchString(live.Log()) || strings.Contains(live.Log(), "ERROR") {
		t.Errorf("the broker ended with status %d:\n%s", status, live.Log())
	}
	dead.Kill()
	g.awaitStatus("brokers 3/4 alive")
	g.MustKctl("cluster", "decommission", "4", "--yes", "--timeout", "2m")
	g.await("three brokers are even", func() string {
		_, _, _ = g.Kctl("partition", "rebalance", "--yes") // only leaders are left to spread
		return g.imbalance(3)
	})
	e2ekit.RequireText(t, dead.ExpectStartFailure(), "this broker was removed")
	for id := range 3 {
		g.Broker(id + 1).Kill()
	}
	e2ekit.RequireText(t, live.ExpectStartFailure(), "this broker was removed") // it knows without contacting another broker
}

func TestAutomaticRebalanceFromThreeBrokersToFive(t *testing.T) {
	testkit.SlowParallel(t)
	g := newBalanceCluster(t, 3)
	growToFive(t, g, func() {
		g.set("karst.balance=auto", "karst.balance.interval.ms=1000", "karst.balance.throttle.bytes=4MiB")
		// While the cluster is unhealthy, no replica is reassigned.
		g.MustKctl("broker", "drain", "2")
		g.grow(4, 5)
		g.awaitStatus("is paused: broker 2 is draining")
		if targets := g.reassignmentTargets(); len(targets) > 0 {
			t.Errorf("replicas move to %v", targets)
		}
		g.MustKctl("broker", "drain", "2", "--undo")
	})
}

func TestBalancingSurvivesKillsAndReplacesADeadBroker(t *testing.T) {
	testkit.SlowParallel(t)
	g := newBalanceCluster(t, 3)
	g.fill("clicks", 10, 400)
	stopLoad := g.startTxnLoad("payments", 4, false)
	g.CreateTopic("own", 1, "follower.replication.throttled.replicas=0:9")
	g.set("follower.replication.throttled.rate=1234", "karst.balance.interval.ms=1000",
		"karst.balance.throttle.bytes=1024", "karst.balance=auto")
	g.grow(4, 5)
	awaitReassignments := func() (target int32) {
		t.Helper()
		g.await("replicas move", func() string {
			out, targets := g.status(), g.reassignmentTargets()
			if len(targets) == 0 || !strings.Contains(out, "balancing: ") {
				return out + "."
			}
			target = targets[0]
			return ""
		})
		return target
	}
	awaitReassignments()

	var controller int32
	testkit.Eventually(t, "a controller", func() bool {
		c, ok := g.Describe()
		controller = c.Controller
		return ok && controller > 0
	})
	g.Broker(int(controller)).Kill()
	g.Start()
	target := awaitReassignments() // the new controller recognizes them as automatic

	g.Broker(int(target)).Kill()
	g.awaitStatus("brokers 4/5 alive")
	g.await("the moves to the dead broker are given up", func() string {
		if targets := g.reassignmentTargets(); slices.Contains(targets, target) {
			return fmt.Sprint(targets)
		}
		return ""
	})
	g.Start()
	g.set("karst.balance.throttle.bytes=20MiB")
	g.await("five brokers are even", func() string { return g.imbalance(5) })

	g.Broker(2).Kill()
	g.awaitStatus("brokers 4/5 alive")
	g.set("karst.balance.dead.ms=2000")
	g.await("broker 2 is replaced", func() string {
		p := g.placement(t.Context())
		for topic, partitions := range p.topics {
			for _, part := range partitions {
				if len(part.Replicas) != 3 || len(part.ISR) != 3 || slices.Contains(part.Replicas, 2) {
					return fmt.Sprintf("%s-%d is on %v", topic, part.Partition, part.Replicas)
				}
			}
		}
		if len(p.topics) == 0 {
			return "no metadata"
		}
		return ""
	})
	g.Start()
	g.await("broker 2 has its share again", func() string { return g.imbalance(5) })
	stopLoad()
	settings := g.MustKctl("config", "list")
	if !strings.Contains(settings, "0:9") || !strings.Contains(settings, "1234") ||
		strings.Count(settings, "throttled") != 2 {
		t.Errorf("the user's throttles have changed:\n%s", settings)
	}
}

func TestMirroredAndTieredTopicsAreBalancedByTheirLocalBytes(t *testing.T) {
	testkit.SlowParallel(t)
	source := newBalanceCluster(t, 1)
	source.CreateTopic("copied", 4)
	source.Write("copied", "a", "b")
	g := newBalanceCluster(t, 3, "karst.store=file://"+t.TempDir(), "remote.log.manager.task.interval.ms=50",
		"log.retention.check.interval.ms=100", "karst.store.upload.interval.ms=100", "karst.store.piece.bytes=65536")
	g.Mirror(0, "create", "old", "--from", source.BootstrapList())
	g.fill("tiered", 4, 1500, "remote.storage.enable=true", "local.retention.ms=1",
		"segment.bytes=1048576", "segment.ms=200")
	want := g.CommittedRecords("tiered", 0)
	g.await("the records are only in the store", func() string {
		if _, brokers := g.sizes(); slices.Max(slices.Collect(maps.Values(brokers))) > 100<<10 {
			return fmt.Sprint(brokers)
		}
		return ""
	})
	g.AwaitMirrorEqual("old")
	g.grow(4)
	g.awaitStatus("brokers 4/4 alive")
	_, printedText, _ := g.Kctl("partition", "rebalance")
	if !strings.Contains(printedText, "B to copy") || strings.Contains(printedText, "MiB") {
		t.Errorf("the plan counts what is in the store:\n%s", printedText)
	}
	g.set("karst.balance.interval.ms=500", "karst.balance=auto")
	g.await("four brokers are even", func() string { return g.imbalance(4) })
	source.Write("copied", "c")
	g.AwaitMirrorEqual("old")
	g.RequireValues("copied", "a b c")
	for p := range int32(4) { // broker 4 leads one of them
		if got := g.CommittedRecords("tiered", p); len(got) < 1000 || got[0].Offset != 0 || p == 0 && len(got) != len(want) {
			t.Errorf("partition %d has %d records", p, len(got))
		}
	}
}

func TestThrottledReassignmentsNeedAlterAndAreAudited(t *testing.T) {
	t.Parallel()
	b := proc.New(t, proc.Options{
		Settings: append(slices.Clone(scramAndACLs), "super.users=User:root"),
		Env:      []string{"KARST_ADMIN_USER=root", "KARST_ADMIN_PASSWORD=root-secret"},
	})
	addFirstUser(t, b.Data, "ann", "ann-secret")
	b.Start()
	as := func(user string) *kgo.Client {
		cl := e2ekit.Client(t, b.Addr, e2ekit.SCRAMCredentials(user), kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"))
		testkit.Eventually(t, user+" logs in", func() bool { return cl.Ping(e2ekit.Within(t)) == nil })
		return cl
	}
	root, ann := as("root"), as("ann")
	e2ekit.Create(t, root, "salaries", 1)
	q := kctlmsg.ReassignRequest{Throttle: 4096, Reassignments: []kctlmsg.Reassignment{{Topic: "salaries", To: []int32{1}}, {Topic: "none"}}}
	_, err := kctlmsg.StartReassignments.Call(e2ekit.Within(t), ann.SeedBrokers()[0], q)
	if !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		t.Errorf("without Alter: %v", err)
	}
	testkit.Eventually(t, "root's move is accepted, and the other refused", func() bool {
		a, err := kctlmsg.StartReassignments.Call(e2ekit.Within(t), root.SeedBrokers()[0], q)
		return err == nil && len(a.Reassignments) == 2 && a.Reassignments[0].Code == 0 &&
			a.Reassignments[1].Code == kerr.UnknownTopicOrPartition.Code
	})

	rule := kadm.NewACLs().Allow("User:ann").Clusters().Operations(kadm.OpDescribe).
		ResourcePatternType(kadm.ACLPatternLiteral)
	if _, err := kadm.NewClient(root).CreateACLs(e2ekit.Within(t), rule); err != nil {
		t.Fatal(err)
	}
	traffic := func(cl *kgo.Client) (map[string]int64, error) {
		a, err := kctlmsg.DescribeBalance.Call(e2ekit.Within(t), cl.SeedBrokers()[0], kctlmsg.DescribeBalanceRequest{Inputs: true})
		return a.Traffic, err
	}
	testkit.Eventually(t, "root sees traffic", func() bool {
		e2ekit.Produce(t, root, "salaries", 0, 10, 100)
		seen, _ := traffic(root)
		return seen["salaries"] > 0
	})
	if seen, err := traffic(ann); err != nil || len(seen) > 0 {
		t.Errorf("ann sees the traffic %v: %v", seen, err)
	}
	testkit.Eventually(t, "the audit log has both attempts", func() bool {
		text, _ := os.ReadFile(filepath.Join(b.Data, "audit.log"))
		has := func(user string) bool {
			return slices.ContainsFunc(strings.Split(string(text), "\n"), func(line string) bool {
				return strings.Contains(line, "KarstStartMoves") && strings.Contains(line, "User:"+user)
			})
		}
		return has("root") && has("ann") && strings.Contains(string(text), "4096")
	})
}
