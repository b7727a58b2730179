package doctorfixes

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

const (
	nameLetters   = "config set group workers errors.deadletterqueue.topic.name="
	createLetters = "topic create dlq.jobs -p 1 -c errors.deadletterqueue.group.enable=true"
)

// outputAndStatus returns everything that a command line prints, and its exit status.
func (s testCluster) outputAndStatus(line string) string {
	s.t.Helper()
	return s.MustShell("(" + line + "\n) 2>&1; echo status $?")
}

func startQueue(t *testing.T) testCluster {
	s := startCluster(t, 1, quickShares...)
	s.kctl("topic create jobs -p 1")
	s.kctl("config set group workers share.auto.offset.reset=earliest share.delivery.count.limit=2")
	return s
}

func TestJobsStayPendingUntilWrittenToTheDLQ(t *testing.T) {
	testkit.SlowParallel(t)
	s := startQueue(t)
	s.kctl("topic create dlq.closed")
	s.kctl("topic create dlq.compact -c errors.deadletterqueue.group.enable=true -c cleanup.policy=compact")
	s.kctl("topic create dlq.tiny -c errors.deadletterqueue.group.enable=true -c max.message.bytes=100")
	for i, c := range [][2]string{
		{"plain", "does not start with"},
		{"dlq.closed", "does not have the setting errors"},
		{"dlq.compact", "is compacted"},
		{"dlq.tiny", "too small"},
		{"dlq.jobs", "does not exist"},
	} {
		s.requireText(s.outputAndStatus("kctl "+nameLetters+c[0]), c[1])
		s.write("jobs", "bad good")
		s.work("workers", 3, "bad")
		s.await("share-group describe workers", "The group cannot write 1 failed record")
		s.requireText(s.outputAndStatus("kctl check lag workers"), "WARNING")
		if i == 0 {
			s.restart(1) // no worker comes to load the partition again
		}
		s.requireText(s.ApplyDoctorFix("dead-letters-unusable").Evidence, c[1])
		s.await("consume dlq."+strings.TrimPrefix(c[0], "dlq.")+" -f %h{%k=%v,}", fmt.Sprintf("offset=%d,", 2*i))
		s.kctl("group wait workers")
	}
	s.MustShell("kctl share-group work workers --topic dlq.jobs -n 1 -- sh -c 'exit 65'")
	s.await("share-group describe workers", "is consumed by the group itself. The group cannot write 1")
	s.ApplyDoctorFix("dead-letters-unusable")
}

func TestRequeueingFromTheDLQCreatesNoEmptyJobs(t *testing.T) {
	testkit.SlowParallel(t)
	s := startQueue(t)
	page, err := os.ReadFile("../../../docs/groups.md")
	s.must(err)
	putBack := "cd " + t.TempDir() + "\n" + regexp.MustCompile("kctl consume dlq.jobs[^`]*").FindString(string(page))
	s.kctl(createLetters)
	s.kctl(nameLetters + "dlq.jobs")
	fail := func(n int) string {
		defer s.kctl("group wait workers")
		return s.work("workers", 2*n, "")
	}
	s.write("jobs", "a b c d e f g h i j")
	fail(10)
	s.ApplyDoctorFixWith("records-failing", func(proc.Finding) {
		s.kctl("topic trim jobs --before-offset 0:1 --yes")
		printed := s.outputAndStatus(putBack)
		s.requireText(printed, "offset 0 of partition 0 of jobs is no longer in the log")
		s.requireText(printed, "status 1")
		s.requireText(s.work("workers", 9, "none"), "b c d e f g h i j")
	})

	s.kctl("config set group workers errors.deadletterqueue.copy.record.enable=true")
	s.kctl("config set topic jobs max.message.bytes=5000")
	for _, limit := range []string{"9000", "5000", "1000"} {
		s.kctl("config set topic dlq.jobs max.message.bytes=" + limit)
		s.MustShell("head -c 4920 /dev/urandom | kctl produce jobs --input raw -k key")
		job := fail(1)[:4920]
		deadLetter := s.kctl("consume dlq.jobs -s -1 --exit -f %k,%h{%k,}")
		if !strings.HasPrefix(deadLetter, "key,") || strings.Contains(deadLetter, "value.omitted") == (limit == "9000") {
			t.Fatalf("with a limit of %s, the letter has %s", limit, deadLetter)
		}
		s.MustShell(putBack)
		if got := s.work("workers", 1, "none"); got != job {
			t.Fatalf("with a limit of %s, the job came back as %.50q", limit, got)
		}
	}

	s.kctl("topic delete jobs --yes")
	s.kctl("topic create jobs -p 1")
	s.write("jobs", "another")
	s.requireText(s.outputAndStatus("kctl consume dlq.jobs -s start -n 1 -o jsonl | kctl produce jobs --input jsonl"),
		"may be a different record")
}
