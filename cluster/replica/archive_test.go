package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

const (
	tieredTopic = "remote.storage.enable=true"
	backedUp    = "karst.backup=true"
)

// fakeArchive has one partition's batches. While it is unavailable, requests hang for a minute.
type fakeArchive struct {
	RemoteStorage
	batches           []batch.Batch
	away              atomic.Bool
	newer             bool // the store has a newer catalog than any pointer
	objectsUnreadable bool
	requests          atomic.Int32
}

var errStoreDown = errors.New("the store is away")

func (a *fakeArchive) request(ctx context.Context) error {
	a.requests.Add(1)
	if !a.away.Load() {
		return nil
	}
	select {
	case <-ctx.Done():
	case <-time.After(time.Minute):
	}
	return errStoreDown
}

func (a *fakeArchive) State(ctx context.Context, _ metadata.PartitionID, _ metadata.ArchivePointer) (s RemoteState, _ error) {
	ps := producer.NewState(10)
	for _, b := range a.batches {
		ps.ApplyBatch(b, 0)
		if b.LeaderEpoch() > files.EpochAt(s.Epochs, b.BaseOffset()) {
			s.Epochs = append(s.Epochs, files.EpochStart{Epoch: b.LeaderEpoch(), Start: b.BaseOffset()})
		}
	}
	s.Producers = producer.EncodeSnapshot(ps)
	return s, a.request(ctx)
}

func (a *fakeArchive) HasNewerCatalog(ctx context.Context, _ metadata.PartitionID, _ metadata.ArchivePointer) (bool, error) {
	return a.newer, a.request(ctx)
}

func (a *fakeArchive) Batches(ctx context.Context, _ metadata.PartitionID, _ metadata.ArchivePointer, from int64,
	f func([]byte) error,
) error {
	err := a.request(ctx)
	if a.objectsUnreadable {
		return errStoreDown
	}
	for _, b := range a.batches {
		if err == nil && b.NextOffset() > from {
			err = f(b)
		}
	}
	return err
}

// archiveBroker is a broker that owns a store, with the partition t-0.
type archiveBroker struct {
	*testBroker
	t       *testing.T
	id      uuid.UUID
	archive *fakeArchive
	dials   chan fakeLeader
	stop    func()
}

func newArchiveBroker(t *testing.T, replicas []metadata.BrokerID, settings ...string) *archiveBroker {
	s := &archiveBroker{testBroker: newTestBroker(t, vfs.NewMem(1)), t: t, id: newID(), archive: &fakeArchive{}}
	s.dials = make(chan fakeLeader)
	s.run()
	t.Cleanup(func() { s.stop() })
	configs := map[string]string{"segment.bytes": "1048576"}
	for _, pair := range settings {
		name, value, _ := strings.Cut(pair, "=")
		configs[name] = value
	}
	s.register()
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}},
		metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}},
		metadata.CreateTopic{ID: s.id, Name: "t", Partitions: [][]metadata.BrokerID{replicas}, Configs: configs})
	return s
}

func (s *archiveBroker) run() {
	s.Set = NewSet(Options{
		BrokerID: 1, Dirs: s.dirs, Logger: slog.New(slog.DiscardHandler), Remote: s.archive, Static: s.static,
		OwnsStore: func() bool { return true }, Subscribe: func() Subscription { return &images{} },
		Dial: func(ctx context.Context, _ metadata.BrokerID) (net.Conn, error) {
			here, there := net.Pipe()
			return here, sendUnlessDone(ctx, s.dials, fakeLeader{s.t, there})
		},
	})
	s.stop = testkit.Run(s.t, s.Run)
}

// reopen shuts the broker down cleanly, and gives it a Set that has not seen any image.
func (s *archiveBroker) reopen() {
	s.stop()
	if err := s.dirs.Close(); err != nil {
		s.t.Fatal(err)
	}
	s.start()
	s.run()
}

// batches returns a batch for each "epoch:value", with the value as its key. The value txn opens a
// transaction.
func (s *archiveBroker) batches(records string) (all []batch.Batch) {
	for i, record := range strings.Fields(records) {
		var epoch int32
		var value string
		if _, err := fmt.Sscanf(record, "%d:%s", &epoch, &value); err != nil {
			s.t.Fatal(err)
		}
		b := keyed(s.t, int64(i), value, value, int64(strings.Count(value, "txn")))
		b.SetLeaderEpoch(epoch)
		all = append(all, b)
	}
	return all
}

// elect puts some records into the log and others into the archive, and begins a leader epoch. All
// records are committed except those with the value unacked.
func (s *archiveBroker) elect(local, archived string) *Partition {
	s.t.Helper()
	p := s.get("t", 0)
	for _, b := range s.batches(local) {
		end, err := p.log.AppendAsFollower(9, b)
		if err != nil {
			s.t.Fatal(err)
		}
		if !strings.Contains(string(b), "unacked") {
			p.log.SetHighWatermark(end)
		}
	}
	s.adopt(archived)
	return p
}

func (s *archiveBroker) adopt(archived string) {
	s.archive.batches = s.batches(archived)
	last := s.archive.batches[len(s.archive.batches)-1]
	s.apply(metadata.AdoptArchives{Generation: metadata.ArchiveVersionOf(s.im).Generation, Entries: []metadata.ImportedArchivePointer{{
		PartitionID: partitionID(s.id, 0), MinEpoch: 10, Pointer: metadata.ArchivePointer{
			Catalog: metadata.ObjectName{ArchiveVersion: metadata.ArchiveVersionOf(s.im)},
			End:     last.NextOffset(), LastEpoch: metadata.LeaderEpoch(last.LeaderEpoch()),
		},
	}}})
	synctest.Wait()
}

func (s *archiveBroker) configure(name, value string) {
	resource := metadata.Resource{Type: metadata.ResourceTopic, Name: "t"}
	s.apply(metadata.SetConfigs{Resource: resource, Set: map[string]string{name: value}})
}

// describe returns the epoch of each offset, with the value if the record is on disk.
func describe(t *testing.T, log *commitlog.Log) string {
	var all []string
	for at := log.Start(); at < log.End(); at++ {
		record := fmt.Sprint(log.EpochAt(at), ":")
		if slice, err := log.Read(commitlog.ReadOptions{From: at, Before: at + 1, WholeFirst: true}); err == nil {
			b, err := slice.Append(nil)
			slice.Release()
			r := batch.NewReader(0)
			if err = errors.Join(err, r.Reset(b)); err != nil || !r.Next() {
				t.Fatal(err)
			}
			record += string(r.Record().Value)
			r.Close()
		}
		all = append(all, record)
	}
	return strings.Join(all, " ")
}

func TestLeaderLogIsRepairedFromArchive(t *testing.T) {
	const archived = "1:a 1:txn 3:c 3:d"
	for name, c := range map[string]struct{ setting, local, want string }{
		"empty":             {backedUp, "", archived},
		"short":             {backedUp, "1:kept 1:txn 3:kept", "1:kept 1:txn 3:kept 3:d"},
		"diverged":          {backedUp, "1:kept 1:txn 1:x 2:y 2:z", "1:kept 1:txn 3:c 3:d"},
		"diverged later":    {backedUp, "1:kept 1:txn 4:unacked 4:unacked", "1:kept 1:txn 3:c 3:d"},
		"compacted":         {backedUp + " cleanup.policy=compact", "1:stale 1:txn", archived},
		"tiered and empty":  {tieredTopic, "", "1: 1: 3: 3:"},
		"tiered, diverged":  {tieredTopic, "1:a 1:txn 4:x 4:y 4:z", "1: 1: 3: 3:"},
		"tiered, and ahead": {tieredTopic, archived + " 4:e", archived + " 4:e"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newArchiveBroker(t, []metadata.BrokerID{1}, strings.Fields(c.setting)...)
			p := s.elect(c.local, archived)
			ends, err := p.OffsetBounds(-1)
			got := describe(t, p.log)
			if got != c.want || err != nil || ends.HighWatermark != ends.End || ends.Stable != 1 {
				t.Fatalf("%s: the log is %q, want %q; %+v, %v", name, got, c.want, ends, err)
			}
			if removed, _ := p.log.TombstoneRemovals().OffsetAndVersion(); (removed == 4) != (name == "compacted") {
				t.Errorf("%s: returning replicas copy anew below offset %d", name, removed)
			}
			next, err := p.Append(keyed(t, 0, "k", "v", 0), AppendOptions{Now: testTime})
			if end := p.log.EndOffsetForEpoch(3); err != nil || next.First != ends.End || end.End != 4 {
				t.Errorf("%s: the next offset is %d, and epoch 3 ends at %d: %v", name, next.First, end.End, err)
			}
		})
	}
}

func TestLeaderRejectsRequestsWhileMissingArchivedRecords(t *testing.T) {
	for want, end := range map[string]func(*archiveBroker){
		"1:a 3:b": func(s *archiveBroker) { s.archive.away.Store(false) },
		"1:a 2:x": func(s *archiveBroker) { s.configure("karst.backup", "false") },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newArchiveBroker(t, []metadata.BrokerID{1}, backedUp)
			s.archive.away.Store(true)
			p := s.elect("1:a 2:x", "1:a 3:b")
			time.Sleep(90 * time.Second)
			_, appendErr := p.Append(records(t, 1, 1), AppendOptions{Now: testTime})
			_, readErr := p.Read(ReadRequest{MaxBytes: 100, CurrentEpoch: -1, FetchedEpoch: -1, AllowFollower: true})
			if !is[*NotLeaderError](appendErr) || !is[*NotLeaderError](readErr) {
				t.Fatalf("append: %v; read: %v", appendErr, readErr)
			}
			if problems := s.Problems(); len(problems) != 1 || !errors.Is(problems[0].AwaitsArchive, errStoreDown) {
				t.Errorf("problems: %+v", problems)
			}
			end(s)
			time.Sleep(2 * time.Minute)
			if _, err := p.OffsetBounds(-1); err != nil || describe(t, p.log) != want || len(s.Problems()) > 0 {
				t.Errorf("the log is %q, want %q: %v", describe(t, p.log), want, err)
			}
		})
	}
}

func TestLeaderKeepsItsRecordsIfTheStoreCannotReplaceThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newArchiveBroker(t, []metadata.BrokerID{1}, backedUp, "cleanup.policy=compact")
		s.archive.objectsUnreadable = true
		p := s.elect("1:a 1:b", "1:a 1:b 1:c")
		s.configure("karst.backup", "false")
		if _, err := p.OffsetBounds(-1); err != nil || describe(t, p.log) != "1:a 1:b" {
			t.Errorf("the log is %q: %v", describe(t, p.log), err)
		}
	})
}

// The cluster is recovered from old metadata, and producers write before anybody runs `kctl store
// claim`.
func TestStoreClaimLosesNoAcknowledgedRecords(t *testing.T) {
	for name, c := range map[string]struct {
		setting      string
		newer, takes bool
		want         string
	}{
		"backed up":             {backedUp, true, true, "1:a 1:b 10011:new"},
		"tiered":                {tieredTopic, true, false, "1: 1: 11:"},
		"tiered and up to date": {tieredTopic, false, true, "1:a 1:b 10011:new"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newArchiveBroker(t, []metadata.BrokerID{1}, c.setting)
			p := s.elect("1:a 1:b", "1:a")
			s.archive.newer = c.newer
			s.apply(metadata.ReleaseStoreOwnership{})
			s.register()
			s.configure("segment.ms", "86400000")
			time.Sleep(time.Minute)
			_, err := p.Append(keyed(t, 0, "new", "new", 0), AppendOptions{Now: testTime})
			problems := s.Problems()
			if (err == nil) != c.takes || !c.takes && !errors.Is(problems[0].AwaitsArchive, ErrStoreUnclaimed) {
				t.Errorf("%s: %v; problems: %+v", name, err, problems)
			}
			pending := metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: 2}
			s.apply(metadata.SetStoreOwnership{Previous: metadata.ArchivesOf(s.im).Ownership(), Next: pending})
			if c.newer {
				s.adopt("1:a 1:b 11:old") // the lost cluster has used the next epoch
			}
			s.apply(metadata.SetStoreOwnership{Previous: pending, Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 2}})
			time.Sleep(time.Minute)
			if _, err := p.OffsetBounds(-1); err != nil || describe(t, p.log) != c.want {
				t.Errorf("%s: the log is %q, want %q: %v", name, describe(t, p.log), c.want, err)
			}
		})
	}
}

func TestCleanElectionReadsNeitherStoreNorSegments(t *testing.T) {
	for _, local := range []string{"1:a 1:b", "1:a 1:b 2:c"} {
		synctest.Test(t, func(t *testing.T) {
			s := newArchiveBroker(t, []metadata.BrokerID{1}, tieredTopic)
			s.elect(local, "1:a 1:b")
			disk := vfs.NewFaulty(s.fs)
			s.fs = disk
			s.reopen()
			disk.RecordOps()
			s.register()
			opened := slices.ContainsFunc(disk.RecordedOps(), func(o vfs.Op) bool { return strings.HasSuffix(o.Path, ".log") })
			if _, err := s.get("t", 0).OffsetBounds(-1); err != nil || opened || s.archive.requests.Load() > 0 {
				t.Errorf("%s: segments opened: %v; %d requests; %v", local, opened, s.archive.requests.Load(), err)
			}
		})
	}
}

func TestArchivedRecordsAreDroppedOnlyWhenTieringIsDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newArchiveBroker(t, []metadata.BrokerID{1}, tieredTopic, "retention.ms=1")
		beforePointer := s.im
		s.elect("", "1:a 1:b")
		s.put("t", 0, 1)
		wantStart := func(when string, want int64) {
			t.Helper()
			log, err := s.dirs.Open(files.TopicPartition{Topic: "t"}, s.id, commitlog.Config{})
			if err == nil {
				err = log.ApplyRetention(testTime.Add(time.Millisecond))
			}
			if err != nil || log.Start() != want || log.LocalStart() != 2 {
				t.Fatalf("%s: the log starts at %d, locally at %d: %v", when, log.Start(), log.LocalStart(), err)
			}
		}
		s.reopen()
		if err := s.RecoverLogs(t.Context(), beforePointer); err != nil {
			t.Fatal(err)
		}
		wantStart("with an old image", 0)
		s.register()
		s.configure("segment.ms", "no number")
		wantStart("with settings that cannot be read", 0)
		s.configure("segment.ms", "86400000")
		s.configure("retention.ms", "-1")
		s.apply(metadata.ReleaseStoreOwnership{})
		s.configure("remote.storage.enable", "false")
		wantStart("without the claim", 0)
		released := metadata.ArchivesOf(s.im).Ownership()
		s.apply(metadata.SetStoreOwnership{Previous: released, Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 2}})
		if start := s.get("t", 0).log.Start(); start != 2 {
			t.Errorf("without tiering the log starts at %d", start)
		}
	})
}

func TestEmptyFollowerSkipsArchivedRecords(t *testing.T) {
	for name, c := range map[string]struct {
		setting string
		away    bool
		from    int64
	}{
		"tiered":            {tieredTopic, false, 3},
		"the store is away": {tieredTopic, true, 0},
		"only backed up":    {backedUp, false, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newArchiveBroker(t, []metadata.BrokerID{2, 1}, c.setting)
			s.archive.away.Store(c.away)
			p := s.elect("", "1:a 1:txn 3:c")
			leader := <-s.dials
			request, correlation := leader.next()
			if len(request.Topics) == 0 { // the partition joins the session later
				leader.begin(correlation, 9)
				go (<-s.dials).ignore() // the bulk lane
			}
			for len(request.Topics) == 0 {
				request, _ = leader.next()
			}
			q := request.Topics[0].Partitions[0]
			if q.FetchOffset != c.from || c.from > 0 && (q.LastFetchedEpoch != 3 || p.log.StableOffset() != 1) {
				t.Errorf("%s: fetches %+v with the stable offset %d", name, q, p.log.StableOffset())
			}
		})
	}
}
