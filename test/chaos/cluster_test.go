// Package chaos runs clusters of broker processes under load, while it kills and pauses the
// processes and partitions their network. It then checks that every acknowledged record is present.
// It also measures how long producers stall when a leader fails.
//
// The tests that need root or network namespaces have the build tag ostest.
package chaos

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

var (
	rounds = flag.Int("rounds", 1, "how often a failover is measured")
	seed   = flag.Uint64("seed", 0, "seed of the schedule; 0 takes one from the clock")
)

func scheduleSeed(t testing.TB) uint64 {
	if *seed == 0 {
		*seed = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d", *seed)
	return *seed
}

// newCluster creates three brokers for a test whose faults must lose no committed record.
func newCluster(t testing.TB, settings ...string) *proc.Cluster {
	t.Helper()
	c := proc.NewCluster(t, 3, settings...)
	c.ExpectNoLoss()
	return c
}

// leaderOf waits until a partition has a leader, and returns its id.
func leaderOf(t testing.TB, l *load, partition int32) int {
	t.Helper()
	cl := l.Client()
	defer cl.Close()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		topics, err := kadm.NewClient(cl).ListTopics(ctx, topic)
		cancel()
		if err != nil {
			continue
		}
		if p, ok := topics[topic].Partitions[partition]; ok && p.Leader > 0 {
			return int(p.Leader)
		}
	}
	t.Fatalf("nobody leads partition %d", partition)
	return 0
}

// checkHistory checks a history for safety and liveness. faults are the periods of injected faults.
func checkHistory(t *testing.T, h check.History, faults []check.FaultPeriod) {
	t.Helper()
	workload.CheckHistory(t, h)
	workload.ReportAnomalies(t, check.Liveness(h, check.LivenessOptions{Faults: faults, Grace: 10 * time.Second}))
}

var replicaName = regexp.MustCompile("^" + topic + `-\d+$`)

// compareReplicas stops the brokers and compares the logs of all replicas.
func compareReplicas(t *testing.T, brokers []*proc.Broker) {
	t.Helper()
	for _, b := range brokers {
		if b.Running() {
			b.Stop()
		}
	}
	var h check.History
	for i, b := range brokers {
		dirs, err := filepath.Glob(filepath.Join(b.Data, "log", topic+"-*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, dir := range dirs {
			if !replicaName.MatchString(filepath.Base(dir)) {
				continue // left behind by a reassigned replica
			}
			h.Dumps = append(h.Dumps, dumpLog(t, dir, int32(i+1)))
		}
	}
	for _, a := range check.Order(h) {
		t.Error(a)
	}
	t.Logf("%d logs compared", len(h.Dumps))
}

// dumpLog reads a log that no broker has open. After a clean shutdown, all of it is committed.
func dumpLog(t *testing.T, dir string, broker int32) check.ReplicaDump {
	t.Helper()
	var index int32
	if _, err := fmt.Sscanf(filepath.Base(dir), topic+"-%d", &index); err != nil {
		t.Fatal(err)
	}
	log, err := commitlog.Open(commitlog.Options{
		FS: vfs.OS(), Dir: dir, Topic: topic, Partition: index, Config: commitlog.DefaultConfig(), CleanShutdown: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer log.CloseWithoutSync()
	d := check.ReplicaDump{
		Broker: broker, Partition: check.Partition{Topic: topic, Index: index},
		Start: log.Start(), HighWatermark: log.End(),
	}
	in := batch.NewReader(1 << 20)
	defer in.Close()
	for at := log.Start(); at < log.End(); {
		s, err := log.Read(commitlog.ReadOptions{From: at, Before: log.End(), MaxBytes: 1 << 20, WholeFirst: true})
		if err != nil {
			t.Fatal(err)
		}
		bytes, err := s.Append(nil)
		s.Release()
		if err != nil {
			t.Fatal(err)
		}
		for {
			b, rest, err := batch.SplitFirst(bytes)
			if err != nil {
				break
			}
			at, bytes = b.NextOffset(), rest
			if err := in.Reset(b); err != nil {
				t.Fatal(err)
			}
			for in.Next() {
				r := in.Record()
				v, err := check.DecodePayload(r.Value)
				if err != nil {
					t.Errorf("%s at %d: %v", dir, r.Offset, err)
				}
				d.Entries = append(d.Entries, check.LogEntry{Offset: r.Offset, Value: v, Epoch: b.LeaderEpoch()})
			}
		}
	}
	return d
}

// anyPartition makes longestGap consider all partitions.
const anyPartition = -1

// longestGap returns the longest period without a successful write to a partition, among the
// periods that overlap [from, to].
func longestGap(h check.History, partition int32, from, to time.Duration) time.Duration {
	longest := time.Duration(0)
	for _, g := range check.AvailabilityGaps(h) {
		if (partition == anyPartition || g.Partition.Index == partition) && g.To >= from && g.From <= to {
			longest = max(longest, g.Len())
		}
	}
	return longest
}

func median(ds []time.Duration) time.Duration {
	if len(ds) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(ds))
	return s[len(s)/2]
}

func logDurations(t *testing.T, what string, gaps []time.Duration) {
	t.Helper()
	if len(gaps) == 0 {
		return
	}
	t.Logf("%s: %d rounds, median %s, worst %s (%v)", what, len(gaps), median(gaps).Round(time.Millisecond),
		slices.MaxFunc(gaps, cmp.Compare[time.Duration]).Round(time.Millisecond), gaps)
}

func TestMain(m *testing.M) { os.Exit(run(m)) }
