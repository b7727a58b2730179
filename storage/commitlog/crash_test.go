package commitlog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
	"github.com/karstlog/karst/storage/producer"
)

// history records the operations on a log, for comparison with its state after a crash.
type history struct {
	batches       []batch.Batch // appended without an error
	pending       []batch.Batch // their append failed, so they may or may not be in the log
	synced        int64
	recoveryPoint int64 // the checkpointed recovery point
	start         int64 // the checkpointed log start offset
	seqs          map[int64]int32
	durable       bool // the disk was synced since the process was killed
}

const txnProducer = 9 // the only transactional producer

// nextBatch makes a batch of one of three idempotent producers, or of none.
func (h *history) nextBatch(r *rand.Rand) batch.Batch {
	s := fixture.BatchSpec{N: 1 + r.IntN(4), Size: r.IntN(400), Content: fmt.Sprint(r.Uint64())}
	if pid := int64(r.IntN(4)); pid > 0 {
		s.Idempotent, s.PID, s.Seq = true, pid, h.seqs[pid]
	}
	if r.IntN(6) == 0 {
		s.Idempotent, s.PID, s.Seq, s.Txn = true, txnProducer, h.seqs[txnProducer], true
	}
	if r.IntN(20) == 0 {
		s.N, s.Size = 2, 1500
	}
	return s.Build()
}

func (h *history) append(l *Log, b batch.Batch) error {
	_, err := l.Append(b, inEpoch(h.leader()))
	if err != nil {
		h.pending = append(h.pending, slices.Clone(b))
		return err
	}
	h.batches = append(h.batches, slices.Clone(b))
	if b.ProducerID() >= 0 {
		h.seqs[b.ProducerID()] = b.LastSequence() + 1
	}
	return nil
}

func (h *history) mark(l *Log, commit bool) error {
	b := fixture.EndTxnMarker(txnProducer, 0, commit, 1)
	_, err := l.Append(b, markerIn(h.leader()))
	if err != nil {
		h.pending = append(h.pending, slices.Clone(b))
		return err
	}
	h.batches = append(h.batches, slices.Clone(b))
	return nil
}

// truncate truncates a log and its history.
func (h *history) truncate(l *Log, to int64) error {
	if err := l.TruncateTo(fixture.AnyEpoch, to); err != nil {
		return err
	}
	h.batches = slices.DeleteFunc(h.batches, func(b batch.Batch) bool { return b.LastOffset() >= to })
	h.start = min(h.start, l.Start())
	h.sequences()
	return nil
}

// trim moves the log start up, and deletes what lies below.
func (h *history) trim(l *Log, to int64) error {
	l.SetHighWatermark(to)
	if err := l.AdvanceStartOffset(to); err != nil {
		return err
	}
	h.start = l.Start()
	return l.ApplyRetention(fixture.BaseTime)
}

func (h *history) leader() int32 { return int32(len(h.batches) / 15) }

// run applies random operations to a log until one fails.
func (h *history) run(l *Log, r *rand.Rand, steps int) error {
	for range steps {
		var err error
		switch r.IntN(16) {
		case 15:
			if r.IntN(3) == 0 {
				err = h.truncate(l, l.Start()+r.Int64N(l.End()-l.Start()+1))
			}
		case 14:
			if r.IntN(3) == 0 {
				err = h.trim(l, l.Start()+r.Int64N(l.End()-l.Start()+1))
			}
		case 12, 13:
			err = h.mark(l, r.IntN(2) == 0)
		case 0, 1:
			if err = l.Sync(); err == nil {
				h.synced = l.SyncedEnd()
			}
		case 2:
			h.recoveryPoint = l.SyncedEnd() // the checkpoint is written, synced
		default:
			err = h.append(l, h.nextBatch(r))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// check compares a log that was opened after a crash with the history. It must be a prefix that
// includes everything that was synced.
func (h *history) check(l *Log) error {
	got, err := logtest.TryReadAll(l, l.LocalStart(), 700)
	if err != nil {
		return err
	}
	if l.Start() > h.start {
		return fmt.Errorf("starts at %d, want %d", l.Start(), h.start)
	}
	gone := 0 // batches below the local start offset
	for gone < len(h.batches) && h.batches[gone].LastOffset() < l.LocalStart() {
		gone++
	}
	all := h.batches[gone:]
	if len(got) > len(all) && len(got) <= len(all)+len(h.pending) {
		all = append(slices.Clone(all), h.pending...)
	}
	if len(got) > len(all) {
		return fmt.Errorf("%d batches, %d were written", len(got), len(all))
	}
	for i, b := range got {
		if !slices.Equal(b, all[i]) {
			return fmt.Errorf("batch %d differs: offset %d, want %d", i, b.BaseOffset(), all[i].BaseOffset())
		}
	}
	if l.End() < h.synced {
		return fmt.Errorf("ends at %d, synced up to %d", l.End(), h.synced)
	}
	return h.checkState(l, append(slices.Clone(h.batches[:gone]), got...))
}

// checkState checks that the epochs, producers and transactions match the batches in the log.
func (h *history) checkState(l *Log, got []batch.Batch) error {
	epochs := &epochList{last: -1}
	state := producer.NewState(100)
	aborted := map[int64]int64{} // first offset by that of the marker
	for _, b := range got {
		epochs = epochs.withEpochAt(b.LeaderEpoch(), b.BaseOffset())
		if m, ok := producer.ParseMarker(b); !ok {
			state.ApplyBatch(b, fixture.BaseTime.UnixMilli())
		} else if first := state.ApplyMarker(m, fixture.BaseTime.UnixMilli()); first >= 0 && !m.Commit {
			aborted[m.Offset] = first
		}
	}
	if want := epochs.truncateStart(l.Start()).starts; !slices.Equal(want, l.epochs.Load().starts) && l.Start() < l.End() {
		return fmt.Errorf("epochs %v, want %v", l.epochs.Load().starts, want)
	}
	if diff := cmp.Diff(state, l.writer.mu.producers, persistentState()); diff != "" {
		return fmt.Errorf("producers (-want +got): %s", diff)
	}
	known := l.Aborted(l.LocalStart(), l.End())
	for _, a := range known {
		if first, ok := aborted[a.Last]; !ok || first != a.First {
			return fmt.Errorf("aborted %+v, want first %d", a, first)
		}
		delete(aborted, a.Last)
	}
	for last, first := range aborted {
		if last >= l.LocalStart() {
			return fmt.Errorf("transaction %d-%d is not aborted any more: %+v", first, last, known)
		}
	}
	return nil
}

// persistentState compares all that is known of each producer, except what a restart loses: the offset of its last
// marker, and batch timestamps (a snapshot has one for the last batch and a marker after it). next and skipped describe
// the replay, not a producer.
func persistentState() cmp.Option {
	ignored := []string{"Txns", "max", "next", "skipped", "dated", "byID.saved", "byID.offset", "byID.marker", "byID.window.Timestamp"}
	return cmp.Options{
		cmp.Exporter(func(reflect.Type) bool { return true }),
		cmp.FilterPath(func(p cmp.Path) bool { return slices.Contains(ignored, p.String()) }, cmp.Ignore()),
	}
}

// rebase resets the history to what the log contains after a crash.
func (h *history) rebase(l *Log) {
	got, err := logtest.TryReadAll(l, l.LocalStart(), 1<<20)
	if err != nil { // a read that failed
		got, _ = logtest.TryReadAll(l, l.LocalStart(), 1<<20)
	}
	gone := slices.DeleteFunc(h.batches, func(b batch.Batch) bool { return b.LastOffset() >= l.LocalStart() })
	h.batches, h.pending = append(gone, got...), nil
	h.sequences()
	h.synced, h.recoveryPoint = l.SyncedEnd(), min(h.recoveryPoint, l.End())
}

func (h *history) sequences() {
	clear(h.seqs)
	for _, b := range h.batches {
		if b.ProducerID() >= 0 && !b.Control() {
			h.seqs[b.ProducerID()] = b.LastSequence() + 1
		}
	}
}

// applyOptions sets the options with which the log directory would open the log of this history.
func (h *history) applyOptions(o *Options) {
	o.RecoveryPoint, o.LogStart, o.AlreadySynced = h.recoveryPoint, h.start, h.durable
	o.GapsTracked = true
	h.durable = false
	h.beforeTruncate(o)
}

// syncDisk is what Dirs.syncDisks does before it opens many logs.
func (h *history) syncDisk(fs vfs.FS) error {
	d, err := fs.OpenDisk("/")
	if err != nil {
		return err
	}
	h.durable = true
	return errors.Join(d.Sync(), d.Close())
}

// After any number of power losses, a log is a prefix of what was written, and includes everything
// that was synced.
func TestPowerLossLeavesASyncedPrefix(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		seed := rapid.Uint64().Draw(t, "seed")
		runPowerLosses(t, seed, rapid.IntRange(1, 4).Draw(t, "crashes"), rapid.IntRange(1, 60).Draw(t, "steps"))
	})
}

// With this seed, the power loss discards the last 7 bytes of a marker, in which one bit was set.
func TestLostSectorWithOneSetBitIsNotCorruption(t *testing.T) { runPowerLosses(t, 3774, 1, 12) }

type failer interface {
	Fatalf(string, ...any)
	Helper()
}

func runPowerLosses(t failer, seed uint64, crashes, steps int) {
	t.Helper()
	mem := fixture.NewDisk(seed)
	r := rand.New(rand.NewPCG(seed, 1))
	h := &history{seqs: map[int64]int32{}}
	for c := range crashes {
		l, err := tryOpen(mem, h.applyOptions)
		if err != nil {
			t.Fatalf("seed %d crash %d: open: %v", seed, c, err)
		}
		if err := h.check(l); err != nil {
			t.Fatalf("seed %d crash %d: %v", seed, c, err)
		}
		h.rebase(l)
		if err := h.run(l, r, steps); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		switch r.IntN(6) {
		case 0:
			mem.KillProcess()
		case 1:
			mem.KillProcess()
			if err := h.syncDisk(mem); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		default:
			mem.PowerLoss()
		}
	}
	l, err := tryOpen(mem, h.applyOptions)
	if err != nil {
		t.Fatalf("seed %d: open: %v", seed, err)
	}
	if err := h.check(l); err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
}

// The process is killed, or power is lost, at every operation that changes the disk: during normal
// work, during recovery and during a clean shutdown.
func TestCrashAtEveryOperation(t *testing.T) {
	testkit.Slow(t)
	for _, power := range []bool{false, true} {
		for _, disk := range []bool{false, true} {
			t.Run(fmt.Sprintf("power=%v disk=%v", power, disk), func(t *testing.T) {
				for n := 1; ; n++ {
					if crashAt(t, n, power, disk) {
						break
					}
					if n > 5000 {
						t.Fatal("no end")
					}
				}
			})
		}
	}
}

func crashAt(t *testing.T, n int, power, disk bool) (done bool) {
	mem := fixture.NewDisk(uint64(n))
	faulty := vfs.NewFaulty(mem)
	faulty.CrashAt(n, vfs.MutatingOpKinds()...)
	h := &history{seqs: map[int64]int32{}}
	work := func() error {
		l, err := tryOpen(faulty, h.applyOptions)
		if err != nil {
			return err
		}
		if err := h.run(l, rand.New(rand.NewPCG(1, 2)), 40); err != nil {
			return err
		}
		mem.KillProcess() // recover once in the middle
		if disk {
			if err := h.syncDisk(faulty); err != nil {
				return err
			}
		}
		if l, err = tryOpen(faulty, h.applyOptions); err != nil {
			return err
		}
		if err := h.run(l, rand.New(rand.NewPCG(3, 4)), 10); err != nil {
			return err
		}
		if err := l.Close(); err != nil {
			return err
		}
		h.synced = l.End()
		return nil
	}
	err := work()
	if err == nil && !faulty.Crashed() {
		return true
	}
	if power {
		mem.PowerLoss()
	} else {
		mem.KillProcess()
	}
	h.durable = false
	l, err := tryOpen(mem, h.applyOptions, func(o *Options) { o.SameBoot = !power })
	if err != nil {
		t.Fatalf("crash at %d: open: %v", n, err)
	}
	if err := h.check(l); err != nil {
		t.Fatalf("crash at %d: %v", n, err)
	}
	return false
}

// Every disk operation fails once, each in a separate run. Everything that was acknowledged is
// present after a restart, the log either continues or goes offline, and a failed sync is never
// retried.
func TestEveryOperationFailsOnce(t *testing.T) {
	testkit.Slow(t)
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		t.Run(cause.Error(), func(t *testing.T) {
			for n := 1; ; n++ {
				if failAt(t, n, cause) {
					return
				}
				if n > 20000 {
					t.Fatal("no end")
				}
			}
		})
	}
}

func failAt(t *testing.T, n int, cause error) (done bool) {
	mem := fixture.NewDisk(uint64(n))
	faulty := vfs.NewFaulty(mem)
	faulty.FailNth(n, cause)
	h := &history{seqs: map[int64]int32{}}
	r := rand.New(rand.NewPCG(5, 6))
	failed, offline := false, 0
	note := func(err error) {
		if err != nil {
			failed = true
		}
	}
	for attempt := range 3 {
		l, err := tryOpen(faulty, h.applyOptions, func(o *Options) { o.OnOffline = func(error) { offline++ } })
		if err != nil {
			note(err)
			if l, err = tryOpen(faulty, h.applyOptions); err != nil {
				t.Fatalf("operation %d, life %d: second open: %v", n, attempt, err)
			}
		}
		if err := h.check(l); err != nil {
			if err = h.check(l); err != nil { // a read that failed
				t.Fatalf("operation %d, life %d: %v", n, attempt, err)
			}
		}
		h.rebase(l)
		for range 12 {
			err := h.run(l, r, 4)
			note(err)
			if errors.As(err, new(*files.OfflineError)) {
				if err := l.Sync(); err == nil {
					t.Fatalf("operation %d: sync after the log went offline", n)
				}
				break
			}
			if err == nil && h.pendingLost(l) {
				h.pending = nil
			}
		}
		if attempt == 1 {
			note(h.truncate(l, max(l.Start(), l.End()*3/4)))
			note(h.run(l, r, 5))
		}
		err = l.Close()
		note(err)
		if err == nil {
			h.synced = l.End()
		}
		mem.KillProcess()
	}
	l, err := tryOpen(mem, h.applyOptions)
	if err != nil {
		t.Fatalf("operation %d: open: %v", n, err)
	}
	if err := h.check(l); err != nil {
		t.Fatalf("operation %d: %v", n, err)
	}
	return !failed && faulty.OpCount() < n
}

// beforeTruncate lowers the checkpointed recovery point before a truncation, as the log directory
// does.
func (h *history) beforeTruncate(o *Options) {
	o.BeforeTruncate = func(_ *Log, to int64) error {
		h.recoveryPoint, h.synced = min(h.recoveryPoint, to), min(h.synced, to)
		return nil
	}
}

// pendingLost reports whether the log ends with the last successful append, so that the batch of a
// failed append was truncated.
func (h *history) pendingLost(l *Log) bool {
	return len(h.batches) > 0 && h.batches[len(h.batches)-1].NextOffset() == l.End()
}
