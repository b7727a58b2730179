package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// twoRelativeDirs returns a cluster of one broker, not yet started, whose log.dirs are relative.
func twoRelativeDirs(t *testing.T) (c *proc.Cluster, relative, absolute []string) {
	testkit.SlowParallel(t)
	here, err := os.Getwd()
	absolute = []string{t.TempDir(), t.TempDir()}
	for _, dir := range absolute {
		rel, relErr := filepath.Rel(here, dir)
		relative, err = append(relative, rel), errors.Join(err, relErr)
	}
	if err != nil {
		t.Fatal(err)
	}
	return proc.NewCluster(t, 1, "log.dirs="+strings.Join(relative, ",")), relative, absolute
}

func describedDirs(t *testing.T, c *proc.Cluster) []kmsg.DescribeLogDirsResponseDir {
	return dial(t, c.Broker(1).Addr).roundTrip(&kmsg.DescribeLogDirsRequest{Version: 5}).(*kmsg.DescribeLogDirsResponse).Dirs
}

func TestLogDirsShareEachNewTopicEvenly(t *testing.T) {
	c, _, dirs := twoRelativeDirs(t)
	c.Start()
	for i := range 8 {
		topic := fmt.Sprint("t", i)
		c.MustKctl("topic", "create", topic, "-p", "12")
		count := func(dir string) int {
			logs, _ := filepath.Glob(filepath.Join(dir, topic+"-*"))
			return len(logs)
		}
		c.Broker(1).Await("the logs", func() bool { return count(dirs[0])+count(dirs[1]) == 12 })
		if n := count(dirs[0]); n != 6 {
			t.Errorf("%s is divided %d to %d", topic, n, 12-n)
		}
	}
}

func TestLogDirsAreReportedAsAbsoluteAndAcceptBothPathForms(t *testing.T) {
	c, relative, absolute := twoRelativeDirs(t)
	c.Start()
	c.MustKctl("topic", "create", "t", "-p", "1")
	if got := describedDirs(t, c)[1].Dir; got != absolute[1] {
		t.Errorf("described as %s, want %s", got, absolute[1])
	}
	plan := filepath.Join(t.TempDir(), "plan.json")
	reassign := func(verb string) string {
		return c.MustShell("kctl kafka-reassign-partitions --bootstrap-server " + c.Broker(1).Addr +
			" --reassignment-json-file " + plan + " " + verb)
	}
	for _, to := range []string{absolute[1], relative[0]} {
		text := fmt.Appendf(nil, `{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1],"log_dirs":[%q]}]}`, to)
		if err := os.WriteFile(plan, text, 0o600); err != nil {
			t.Fatal(err)
		}
		reassign("--execute")
		c.Broker(1).Await("the move to "+to, func() bool {
			return strings.Contains(reassign("--verify"), "replica t-0-1 completed successfully")
		})
		if _, err := os.Stat(filepath.Join(to, "t-0")); err != nil {
			t.Error(err)
		}
	}
}

func TestLogDirsCanBeCordonedButNotAll(t *testing.T) {
	c, relative, absolute := twoRelativeDirs(t)
	c.Start()
	c.MustKctl("topic", "create", "t", "-p", "2")
	for value, want := range map[string]string{
		"*": "decommission", relative[0] + "," + absolute[1]: "decommission", "/typo": "/typo is not in log.dirs",
	} {
		if _, printedText, status := c.Kctl("config", "set", "broker", "1", "cordoned.log.dirs="+value); status == 0 ||
			!strings.Contains(printedText, want) {
			t.Errorf("%s: status %d: %s", value, status, printedText)
		}
	}
	c.MustKctl("config", "set", "broker", "1", "cordoned.log.dirs="+absolute[1])
	dirs := describedDirs(t, c)
	if dirs[0].IsCordoned || !dirs[1].IsCordoned {
		t.Fatalf("%+v, want only the second cordoned", dirs)
	}
	// A move to a log's own directory cancels a move, so that stays possible.
	for i, want := range []error{kerr.InvalidReplicaAssignment, nil} {
		p := dirs[i].Topics[0].Partitions[0].Partition
		moved, err := kadm.NewClient(e2ekit.Client(t, c.Broker(1).Addr)).AlterBrokerReplicaLogDirs(e2ekit.Within(t), 1,
			kadm.AlterReplicaLogDirsReq{relative[1]: {"t": {p: {}}}})
		if got := moved["t"][p].Err; err != nil || !errors.Is(got, want) {
			t.Errorf("a move from directory %d: %v, %v; want %v", i, err, got, want)
		}
	}
}

func TestLogDirsThatAReleaseHasAllCordonedStillServe(t *testing.T) {
	c, _, _ := twoRelativeDirs(t)
	released := proc.ReleaseBinary(t, "0.6.0") // the last release that allows cordoning all log directories
	c.SetBinary(released)
	c.Start()
	c.MustKctl("config", "set", "broker", "1", "cordoned.log.dirs=*")
	c.Upgrade()
	c.MustKctl("config", "set", "broker", "1", "log.cleaner.threads=2")
	c.MustKctl("topic", "create", "t")
	c.MustKctl("produce", "t", "--gen", "keys=1")
	findings, _, _ := c.Kctl("doctor", "-o", "json")
	e2ekit.RequireText(t, findings, "cordoned.log.dirs", "decommission")
}
