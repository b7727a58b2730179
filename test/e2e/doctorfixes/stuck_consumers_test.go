package doctorfixes

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// keepReading starts a consumer of the topic t that retries after every error.
func (s testCluster) keepReading() (stop func()) {
	cl, done := s.client(kgo.ConsumeTopics("t")), make(chan struct{})
	go func() {
		defer close(done)
		for !cl.PollFetches(s.t.Context()).IsClientClosed() && s.t.Context().Err() == nil {
		}
	}()
	s.t.Cleanup(func() { <-done })
	return cl.Close
}

// requireStuck checks that the health check fails, and that a consumer returns the records before
// the loss and then exits with the cause.
func (s testCluster) requireStuck(records, cause string, flags ...string) {
	s.t.Helper()
	s.AwaitFinding("readers-stuck")
	for _, command := range []string{"cluster health", "cluster health --wait --timeout 2s"} {
		out, printed, status := s.Kctl(strings.Fields(command)...)
		if status == 0 || !strings.Contains(out, "readers-stuck") || !strings.Contains(out, "move the consumers") {
			s.t.Fatalf("kctl %s: status %d\n%s%s", command, status, out, printed)
		}
	}
	out, printed, status := s.Kctl(append([]string{"consume", "t", "--exit", "--timeout", "4s"}, flags...)...)
	if status != 6 || out != records || strings.Contains(printed, "a quota") {
		s.t.Fatalf("the read ends with status %d\n%s%s", status, out, printed)
	}
	s.requireText(strings.Join(strings.Fields(printed), " "), "(--timeout): t-0 cannot be read")
	s.requireText(printed, cause)
}

func startWithLostObjects(t *testing.T) (s testCluster, putObjectsBack func()) {
	testkit.SlowParallel(t)
	store := t.TempDir()
	s = startCluster(t, 1, append(storeSettings(store), "log.retention.check.interval.ms=100")...)
	s.await("topic create t -c remote.storage.enable=true -c local.retention.ms=1", "")
	s.write("t", "a b")
	s.await("store status -o go=<{{.topic}}{{.local_bytes}}>", "<t0>")
	putObjectsBack = s.hideObjects(store, ".piece")
	s.keepReading()
	return s, putObjectsBack
}

func TestConsumersAreStuckUntilLostObjectsAreAbandoned(t *testing.T) {
	s, _ := startWithLostObjects(t)
	s.requireStuck("", ".piece")
	s.RunFixCommands(s.AwaitFinding("archive-lost"))
	s.kctl("cluster health")
}

func TestConsumersAreStuckUntilLostObjectsAreRestored(t *testing.T) {
	s, putObjectsBack := startWithLostObjects(t)
	s.requireStuck("", ".piece", "--group", "g")
	putObjectsBack()
	s.awaitRecords("t", "a b")
	s.AwaitHealth()
}

func TestConsumersAreStuckAtACorruptOnlyReplica(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1)
	b := s.Broker(1)
	s.kctl("topic create t")
	s.write("t", "a rotten c")
	segment := s.segments(b.Data, "t")[0]
	whole, err := os.ReadFile(segment)
	s.must(err)
	s.must(os.WriteFile(segment, bytes.Replace(whole, []byte("rotten"), []byte("ROTTEN"), 1), 0o600))
	stop := s.keepReading()
	s.requireStuck("a\n", ".log")
	if got := s.kctl("consume t -s 2 --exit"); got != "c\n" {
		t.Errorf("the records after the damage are %q", got)
	}
	s.kctl("consume t -g g -n 1")
	s.ApplyDoctorFixWith("readers-stuck", func(f proc.Finding) {
		commands := f.Commands()
		s.MustShell(strings.Replace(commands[len(commands)-1], "GROUP", "g", 1))
		if got := s.kctl("consume t -g g --exit"); got != "c\n" {
			t.Errorf("after the reset, the group reads %q", got)
		}
		stop()
	})
	s.AwaitHealth()
	printed := s.MustShell("kctl cluster health 2>&1")
	if !strings.Contains(printed, "log-damaged") || strings.HasSuffix(printed, "\nHEALTHY\n") {
		t.Errorf("a loss without readers is told as:\n%s", printed)
	}
	s.ApplyDoctorFixWith("log-damaged", func(f proc.Finding) {
		b.Stop()
		s.RunFixCommands(f)
		b.Start()
	})
	s.awaitRecords("t", "a c")
}

func TestConsumeExitsWhenItsPartitionStaysLeaderless(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("kafka-topics --create --topic t --replica-assignment 3 --bootstrap-server " + s.Broker(1).Addr)
	s.write("t", "a")
	printed := s.MustShell(fmt.Sprintf(`{ kctl consume t -s start -e 5 --timeout 6s 2>&1 || echo "status $?"; } |
		{ read -r first; kill -9 %d; cat; }`, s.Broker(3).PID()))
	for _, text := range []string{"t-0 cannot be read", "LEADER_NOT_AVAILABLE", "status 6"} {
		s.requireText(printed, text)
	}
}
