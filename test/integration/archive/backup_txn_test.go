package archive_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// transferApp makes transfers with one of the two transaction protocols. It also copies all
// transfers to a topic, in a consumer group; both have the application's name. A transfer is one
// value in each partition of "transfers".
type transferApp struct {
	*testCluster
	name      string
	versions  *kversion.Versions
	committed sync.Map // the transfers that were acknowledged
	copies    atomic.Int64
}

const transferPartitions = 3

func (w *transferApp) options(role string) []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(w.Addresses()...), kgo.MaxVersions(w.versions), kgo.TransactionalID(w.name + role),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(10 * time.Millisecond), kgo.ProducerLinger(0),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
	}
}

// closeWith closes a client, which ends its pending calls, when ctx ends or when the returned
// function is called.
func closeWith(ctx context.Context, closeClient func()) func() {
	once := sync.OnceFunc(closeClient)
	stop := context.AfterFunc(ctx, once)
	return func() {
		stop()
		once()
	}
}

// transfer makes transfers until something fails. It aborts every fourth one.
func (w *transferApp) transfer(ctx context.Context) {
	c, err := kgo.NewClient(w.options("-transfers")...)
	if err != nil {
		panic(err)
	}
	defer closeWith(ctx, c.Close)()
	for n := 0; c.BeginTransaction() == nil; n++ {
		value, commit := rand.Text(), n%4 != 3
		if !commit {
			value = "aborted"
		}
		for p := range int32(transferPartitions) { // sequentially, so that backups fall in between
			if c.ProduceSync(ctx, &kgo.Record{Topic: "transfers", Partition: p, Value: []byte(value)}).FirstErr() != nil {
				return
			}
		}
		if c.EndTransaction(ctx, kgo.TransactionEndTry(commit)) != nil {
			return
		} else if commit {
			w.committed.Store(value, true)
		}
	}
}

// copy writes the partition and the offset of each transfer's records.
func (w *transferApp) copy(ctx context.Context) {
	s, err := kgo.NewGroupTransactSession(append(w.options("-copies"),
		kgo.ConsumerGroup(w.name), kgo.InstanceID(w.name), kgo.ConsumeTopics("transfers"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))...)
	if err != nil {
		panic(err)
	}
	defer closeWith(ctx, s.Close)()
	// This ends the previous instance's transaction, whose pending offsets would block the group.
	if _, _, err := s.Client().ProducerID(ctx); err != nil {
		return
	}
	for {
		records := s.PollFetches(ctx).Records()
		if ctx.Err() != nil || s.Begin() != nil {
			return
		}
		for i, r := range records {
			records[i] = &kgo.Record{Topic: w.name, Value: fmt.Append(nil, r.Partition, r.Offset)}
		}
		if s.ProduceSync(ctx, records...).FirstErr() != nil {
			return
		}
		if committed, err := s.End(ctx, kgo.TryCommit); err != nil {
			return
		} else if committed && len(records) > 0 {
			w.copies.Add(1)
		}
	}
}

// offsets returns what a group has committed for "transfers".
func (b backup) offsets(group string) map[int32]int64 {
	offsets := map[int32]int64{}
	for partition := range int32(2) {
		records, _ := b.committed(metadata.OffsetsTopic, partition)
		slices.SortFunc(records, func(a, b backedUpRecord) int { return int(a.offset - b.offset) })
		for _, r := range records {
			var key kmsg.OffsetCommitKey
			var value kmsg.OffsetCommitValue
			if key.ReadFrom(r.key) == nil && key.Version <= 1 && key.Group == group {
				b.Must(value.ReadFrom(r.value))
				offsets[key.Partition] = value.Offset
			}
		}
	}
	return offsets
}

// checkTransfers returns the transfers in the backup, each of which must be complete.
func (b backup) checkTransfers() map[string]int {
	b.T.Helper()
	parts := map[string]int{}
	for p := range int32(transferPartitions) {
		records, _ := b.committed("transfers", p)
		for _, r := range records {
			parts[string(r.value)]++
		}
	}
	for value, n := range parts {
		if n != transferPartitions || value == "aborted" {
			b.T.Fatalf("%s has %d parts of transfer %s", archive.BackupKey(b.Name), n, value)
		}
	}
	return parts
}

// checkCopiedTransfers checks that the group would resume exactly where its output ends.
func (b backup) checkCopiedTransfers(group string) {
	b.T.Helper()
	var got, want []string
	copies, _ := b.committed(group, 0)
	for _, r := range copies {
		got = append(got, string(r.value))
	}
	for p, offset := range b.offsets(group) {
		records, end := b.committed("transfers", p)
		if offset > end {
			b.T.Fatalf("group %s is at offset %d of partition %d, which ends at %d", group, offset, p, end)
		}
		for _, r := range records {
			if r.offset < offset {
				want = append(want, fmt.Sprint(p, r.offset))
			}
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		b.T.Fatalf("group %s has copied %d records, and its offsets say %d", group, len(got), len(want))
	}
}

// A complete backup contains each transaction entirely or not at all, and consumer groups resume
// with exactly-once semantics.
func TestBackupsHaveWholeTransactionsEvenIfTheControllerStops(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3, testcluster.WithSettings("karst.backup=true"),
		testcluster.WithSettings("group.initial.rebalance.delay.ms=0"),
		testcluster.WithSettings("karst.store.upload.interval.ms=3600000"),
		testcluster.WithSettings("karst.store.piece.bytes=1048576"))
	s.CreateTopic("transfers", transferPartitions)
	old := kversion.Stable()
	old.SetMaxKeyVersion(kmsg.Produce.Int16(), 10)
	old.SetMaxKeyVersion(kmsg.EndTxn.Int16(), 3)
	old.SetMaxKeyVersion(kmsg.TxnOffsetCommit.Int16(), 3)
	transferApps := []*transferApp{{testCluster: s, name: "old", versions: old}, {testCluster: s, name: "new", versions: kversion.Stable()}}
	for _, w := range transferApps {
		s.CreateTopic(w.name, 1)
	}
	stop := s.keepRunning(transferApps[0].transfer, transferApps[0].copy, transferApps[1].transfer, transferApps[1].copy)

	acknowledged := map[string][]string{} // before each backup was requested
	backUp := func(times int) {
		for _, w := range transferApps {
			before := w.copies.Load()
			s.Eventually(func() error {
				if w.copies.Load() == before {
					return fmt.Errorf("group %s copies nothing", w.name)
				}
				return nil
			})
		}
		for range times {
			var before []string
			for _, w := range transferApps {
				w.committed.Range(func(value, _ any) bool { before = append(before, value.(string)); return true })
			}
			acknowledged[s.createCompleteBackup().Name] = before
		}
	}
	backUp(8)
	s.stopControllerDuringBackup()
	backUp(4)
	stop()

	versions, decided := map[int8]bool{}, 0
	for _, name := range slices.Sorted(maps.Keys(acknowledged)) {
		b := s.openBackup(name)
		transfers := b.checkTransfers()
		for _, value := range acknowledged[name] {
			if transfers[value] == 0 {
				t.Fatalf("%s lacks transfer %s, which was committed before", name, value)
			}
		}
		for _, w := range transferApps {
			b.checkCopiedTransfers(w.name)
		}
		for x := range b.Image.Txns() {
			versions[x.Version] = true
			if x.State.Prepared() {
				decided++
			}
		}
	}
	t.Logf("the cuts met %d decided transactions that were not complete", decided)
	if !versions[0] || !versions[2] {
		t.Errorf("the transactions had the versions %v, want both", versions)
	}
}

// stopControllerDuringBackup stops the controller while the leaders are uploading the records of a
// backup.
func (s *testCluster) stopControllerDuringBackup() {
	controller := s.controller()
	uploading, stopped := make(chan struct{}), make(chan struct{})
	arrived := sync.OnceFunc(func() { close(uploading) })
	s.s3.SetFaultFunc(func(q objstoretest.Request) (f objstoretest.Fault) {
		if q.Op == objstore.OpPut && strings.HasSuffix(q.Name, ".piece") {
			arrived()
			f.Hold, f.Late = stopped, true
		}
		return f
	})
	s.Eventually(func() error {
		_, err := callController(s, kctlmsg.CreateBackup, kctlmsg.CreateBackupRequest{Ticket: rand.Text()})
		select {
		case <-uploading:
			return err
		default:
			return fmt.Errorf("no leader uploads to the cut: %v", err)
		}
	})
	controller.Stop()
	close(stopped)
	s.s3.SetFaultFunc(nil)
}
