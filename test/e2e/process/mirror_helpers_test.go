package process

import (
	"bytes"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/workload"
)

// mirrorJob is a `kctl mirror` in the background.
type mirrorJob struct {
	site        e2ekit.ClusterDriver
	cmd         *exec.Cmd
	printedText bytes.Buffer
	wait        func() error
}

func launchMirror(s e2ekit.ClusterDriver, args ...string) *mirrorJob {
	s.T.Helper()
	j := &mirrorJob{site: s, cmd: exec.Command(s.Binary, append([]string{"mirror"}, args...)...)}
	j.cmd.Env = slices.Concat(j.cmd.Environ(), s.Env, []string{"KCTL_BOOTSTRAP_SERVER=" + s.BootstrapList(), "KCTL_TIMEOUT=60s"})
	j.cmd.Stdout, j.cmd.Stderr, j.wait = &j.printedText, &j.printedText, sync.OnceValue(j.cmd.Wait)
	if err := j.cmd.Start(); err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(j.kill)
	return j
}

func (j *mirrorJob) kill() {
	_ = j.cmd.Process.Kill() // it may have ended
	_ = j.wait()             // with any status
}

// mustSucceed runs the command again, as a user would, if it times out during an election.
func (j *mirrorJob) mustSucceed(t *testing.T) string {
	t.Helper()
	const timedOut = 6
	for left := 3; j.wait() != nil; left-- {
		t.Logf("kctl %s: %v\n%s", strings.Join(j.cmd.Args[1:], " "), j.wait(), &j.printedText)
		if j.cmd.ProcessState.ExitCode() != timedOut || left == 0 {
			t.FailNow()
		}
		j = launchMirror(j.site, j.cmd.Args[2:]...)
	}
	return j.printedText.String()
}

// requireSameRecords compares what a consumer gets from both sides.
func requireSameRecords(t *testing.T, got, want []*kgo.Record, withOffsets bool) {
	t.Helper()
	text := func(r *kgo.Record) string {
		s := fmt.Sprintf("%s-%d %q=%.40q %q %d", r.Topic, r.Partition, r.Key, r.Value, r.Headers, r.Timestamp.UnixMilli())
		if withOffsets {
			s += fmt.Sprint(" at ", r.Offset)
		}
		return s
	}
	for i := range min(len(got), len(want)) {
		if text(got[i]) != text(want[i]) || !bytes.Equal(got[i].Value, want[i].Value) {
			t.Fatalf("record %d is %s, want %s", i, text(got[i]), text(want[i]))
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%d records, want %d", len(got), len(want))
	}
}

// newTransactor returns an application that writes transactions to the cluster.
func newTransactor(s e2ekit.ClusterDriver, partitions int32, padding int, topics ...string) *workload.TxnProducer {
	l := e2ekit.NewLoad(s.T, s.BootstrapServers(), padding, kgo.RequestRetries(3000), kgo.UnknownTopicRetries(-1),
		kgo.TransactionTimeout(time.Minute))
	return &workload.TxnProducer{Load: l, Topics: topics, Partitions: partitions}
}

// checkTransactions compares this cluster's topic with the outcomes that an application received
// from either cluster. A rollback assigns new offsets to records, so offsets are not compared after
// one.
func checkTransactions(s e2ekit.ClusterDriver, load *workload.TxnProducer, topic string, withOffsets bool) {
	s.T.Helper()
	h := load.History()
	h.Writes = slices.DeleteFunc(h.Writes, func(w check.Write) bool { return w.Partition.Topic != topic })
	if !withOffsets {
		for i := range h.Writes {
			h.Writes[i].Offset = -1
		}
	}
	h.Final = workload.New(s.T, s.BootstrapServers(), load.Options...).ReadTopics(topic)
	workload.CheckHistory(s.T, h)
}
