package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// records is the number of records in each topic below: one per batch, and two per segment.
const records = 6

var smallSegments = []string{"log.segment.bytes=1048576", "replica.high.watermark.checkpoint.interval.ms=50"}

func kctl(t *testing.T, status int, stdin string, args ...string) (stdout, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out, errOut strings.Builder
	cmd := exec.CommandContext(ctx, proc.Binary(t), args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &errOut
	err := cmd.Run()
	if cmd.ProcessState.ExitCode() != status {
		t.Fatalf("kctl %v: %v, want status %d\n%s", args, err, status, &errOut)
	}
	return out.String(), errOut.String()
}

// fillTopic creates a topic with the segments 0, 2 and 4, and waits for the checkpoint of its high watermark.
func fillTopic(t *testing.T, b *proc.Broker, name string) {
	t.Helper()
	kctl(t, 0, "", "topic", "create", name, "-b", b.Addr)
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for range records {
		r := &kgo.Record{Topic: name, Value: bytes.Repeat([]byte("x\x00\x00"), 120_000)}
		if err := cl.ProduceSync(t.Context(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	b.Await("checkpoint of "+name, func() bool {
		text, _ := os.ReadFile(filepath.Join(b.Data, "log", "replication-offset-checkpoint"))
		return strings.Contains(string(text), fmt.Sprintf("\n%s 0 %d\n", name, records))
	})
}

func requireRecords(t *testing.T, b *proc.Broker, name string, want int) {
	t.Helper()
	out, _ := kctl(t, 0, "", "consume", name, "-s", "start", "--exit", "-b", b.Addr)
	if got := strings.Count(out, "\n"); got != want {
		t.Errorf("%s has %d records, want %d", name, got, want)
	}
}

func segment(dir string, base int) string { return filepath.Join(dir, fmt.Sprintf("%020d.log", base)) }

func removeSegment(base int) func(string) error {
	return func(dir string) error {
		files, err := filepath.Glob(strings.TrimSuffix(segment(dir, base), "log") + "*")
		for _, f := range files {
			err = errors.Join(err, os.Remove(f))
		}
		return err
	}
}

func changeByte(dir string) error {
	p, err := os.ReadFile(segment(dir, 4))
	if err != nil {
		return err
	}
	p[1000] ^= 0x55
	return os.WriteFile(segment(dir, 4), p, 0o644)
}

func TestCorruptionOfTheOnlyReplicaIsReportedAndRepaired(t *testing.T) {
	testkit.Slow(t)
	cases := map[string]struct {
		corruption func(dir string) error
		left       int
	}{
		"byte":   {changeByte, 5},
		"short":  {func(dir string) error { return os.Truncate(segment(dir, 4), 500_000) }, 5},
		"first":  {removeSegment(0), 4},
		"middle": {removeSegment(2), 4},
		"last":   {removeSegment(4), 4},
		"folder": {os.RemoveAll, 0},
	}
	for _, clean := range []bool{false, true} {
		t.Run(fmt.Sprint("clean=", clean), func(t *testing.T) {
			b := proc.New(t, proc.Options{Settings: append(smallSegments, "log.flush.offset.checkpoint.interval.ms=3600000")})
			b.Start()
			fillTopic(t, b, "sound")
			for name := range cases {
				fillTopic(t, b, name)
			}
			if clean {
				b.Stop()
			} else {
				b.Kill()
			}
			dirOf := func(name string) string { return filepath.Join(b.Data, "log", name+"-0") }
			for name, c := range cases {
				if err := c.corruption(dirOf(name)); err != nil {
					t.Fatal(err)
				}
			}
			b.StartWithoutWaiting()
			b.Await("start", b.ReportedReady)
			requireRecords(t, b, "sound", records)
			if out, errOut := kctl(t, 10, "", "cluster", "health", "-b", b.Addr); !strings.Contains(out+errOut, "cannot serve") {
				t.Errorf("health does not name the offline replicas:\n%s%s", out, errOut)
			}
			b.Stop()
			_, errOut := kctl(t, 10, "", "storage", "verify", "--data", b.Data)
			for name := range cases {
				if !strings.Contains(errOut, "damaged: "+dirOf(name)) {
					t.Errorf("verify does not name %s:\n%s", name, errOut)
				}
				if unread := clean && name == "byte"; !unread && !strings.Contains(b.Log(), "corrupt file "+dirOf(name)) {
					t.Errorf("the broker does not name %s", name)
				}
			}
			kctl(t, 0, "", "storage", "repair", "--yes", dirOf("folder"))
			kctl(t, 0, "", "storage", "repair", "--yes", "--data", b.Data)
			b.Start()
			for name, c := range cases {
				requireRecords(t, b, name, c.left)
				kctl(t, 0, "new\n", "produce", name, "-b", b.Addr)
				requireRecords(t, b, name, c.left+1)
			}
			b.Stop()
			kctl(t, 0, "", "storage", "verify", "--deep", "--data", b.Data)
		})
	}
}

// The released binary and this one take turns on the same data. Each deletes segments and a topic that the other wrote.
func TestRollbackToThePreviousReleaseReportsNoCorruption(t *testing.T) {
	released := proc.PreviousReleaseBinary(t)
	b := proc.New(t, proc.Options{Settings: append(smallSegments, "log.retention.check.interval.ms=50", "log.segment.delete.delay.ms=0")})
	for turn := range 6 {
		b.SetBinary([]string{released, proc.Binary(t)}[turn%2])
		b.Start()
		fillTopic(t, b, fmt.Sprint("t", turn))
		if turn >= 1 {
			name := fmt.Sprint("t", turn-1)
			requireRecords(t, b, name, records)
			kctl(t, 0, "", "topic", "trim", name, "--before-offset", "2", "--yes", "-b", b.Addr)
			b.Await("deletion of a segment", func() bool {
				_, err := os.Stat(segment(filepath.Join(b.Data, "log", name+"-0"), 0))
				return err != nil
			})
		}
		if turn >= 2 {
			name := fmt.Sprint("t", turn-2)
			requireRecords(t, b, name, records-2)
			kctl(t, 0, "", "topic", "delete", name, "--yes", "-b", b.Addr)
		}
		if turn < 3 {
			b.Kill()
		} else {
			b.Stop()
		}
		kctl(t, 0, "", "storage", "verify", "--data", b.Data)
		if turn == 1 { // a rollback needs a clean shutdown
			b.Start()
			b.Stop()
		}
	}
	if log := b.Log(); strings.Contains(log, "damaged") || strings.Contains(log, "corrupt") {
		t.Error("a broker reports damage")
	}
}

func TestDoctorReportsALogThatCannotBeOpened(t *testing.T) {
	testkit.Slow(t)
	b := proc.New(t, proc.Options{})
	b.Start()
	if err := os.MkdirAll(filepath.Join(b.Data, "log", "orders-0", "foreign"), 0o755); err != nil {
		t.Fatal(err)
	}
	kctl(t, 1, "", "topic", "create", "orders", "-b", b.Addr)
	if out, _ := kctl(t, 10, "", "doctor", "-b", b.Addr); !strings.Contains(out, "log-unopened") || !strings.Contains(out, "orders-0") {
		t.Errorf("doctor says:\n%s", out)
	}
}
