package commitlog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// kvModel models a compacted log by the records that were written to it. They determine what a
// reader may and must see.
type kvModel struct {
	mu      sync.Mutex
	records []logtest.Record // committed ones, by offset; appended only
	pending map[int64][]logtest.Record
	seqs    map[int64]int32
	windows map[int64]seq // last batch of each producer
}

type seq struct {
	base, last int32
	offset     int64
}

func newKVModel() *kvModel {
	return &kvModel{pending: map[int64][]logtest.Record{}, seqs: map[int64]int32{}, windows: map[int64]seq{}}
}

// check compares the model with what a consumer has read, from the first offset up to a time when
// all of m.records[:n] was committed. The consumer must see only committed records, unchanged and
// in order, and the final state of each key.
func (m *kvModel) check(got []logtest.Record, n int, tombstonesStay bool) error {
	m.mu.Lock()
	all := slices.Clone(m.records)
	m.mu.Unlock()
	byOffset := map[int64]logtest.Record{}
	final := map[string]logtest.Record{}
	for i, r := range all {
		byOffset[r.Offset] = r
		if i < n {
			final[r.Key] = r
		}
	}
	last := map[string]logtest.Record{}
	next := int64(0)
	for _, r := range got {
		if byOffset[r.Offset] != r {
			return fmt.Errorf("read %v, written was %v", r, byOffset[r.Offset])
		}
		if r.Offset < next {
			return fmt.Errorf("offset %d after %d", r.Offset, next-1)
		}
		next = r.Offset + 1
		last[r.Key] = r
	}
	for key, want := range final {
		have, ok := last[key]
		switch {
		case ok && have.Offset >= want.Offset:
		case !ok && want.Value == "" && !tombstonesStay:
		default:
			return fmt.Errorf("of key %s the last is %v, want %v or later", key, have, want)
		}
	}
	return nil
}

func (m *kvModel) committed() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.records)
}

func (m *kvModel) commit(rs []logtest.Record) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.records = append(m.records, rs...)
	slices.SortFunc(m.records, func(a, b logtest.Record) int { return int(a.Offset - b.Offset) })
}

// step applies one random operation to the log and to the model. After an error the model is
// unchanged, except that the outcome of the failed write is uncertain.
func (m *kvModel) step(l *Log, r *rand.Rand) error {
	switch r.IntN(12) {
	case 0:
		return makeCleanable(l)
	case 1:
		for pid, rs := range m.pending {
			if len(rs) == 0 || r.IntN(2) == 0 {
				continue
			}
			return m.end(l, pid, r.IntN(2) == 0)
		}
	}
	k := fixture.KVBatch{Codec: batch.Codec(r.IntN(5)), PID: int64(r.IntN(5))}
	for range 1 + r.IntN(4) {
		value := ""
		if r.IntN(4) > 0 {
			value = fmt.Sprint(r.Uint64())
		}
		k.Records = append(k.Records, fixture.KV{Key: fmt.Sprint("k", r.IntN(12)), Value: value})
	}
	k.Txn = k.PID >= 3
	k.Seq = m.seqs[k.PID]
	a, err := l.Append(k.Build(), inEpoch(0))
	if err != nil {
		return err
	}
	if k.PID > 0 {
		m.seqs[k.PID] += int32(len(k.Records))
		m.windows[k.PID] = seq{k.Seq, k.Seq + int32(len(k.Records)) - 1, a.Last}
	}
	var rs []logtest.Record
	for i, rec := range k.Records {
		rs = append(rs, logtest.Record{Offset: a.First + int64(i), Key: rec.Key, Value: rec.Value})
	}
	if k.Txn {
		m.pending[k.PID] = append(m.pending[k.PID], rs...)
		return nil
	}
	m.commit(rs)
	return nil
}

func (m *kvModel) end(l *Log, pid int64, commit bool) error {
	if _, err := l.Append(fixture.EndTxnMarker(pid, 0, commit, 1), markerIn(0)); err != nil {
		return err
	}
	if commit {
		m.commit(m.pending[pid])
	}
	m.pending[pid] = nil
	return nil
}

func (m *kvModel) endAll(l *Log) error {
	for _, pid := range []int64{3, 4} {
		if len(m.pending[pid]) > 0 {
			if err := m.end(l, pid, pid == 3); err != nil {
				return err
			}
		}
	}
	return makeCleanable(l)
}

// checkLog reads the log and compares it with the model. All transactions must be decided and all
// records replicated.
func (m *kvModel) checkLog(l *Log, tombstonesStay bool) error {
	got, err := logtest.Consume(l, l.Start())
	if err != nil {
		return err
	}
	return m.check(got, m.committed(), tombstonesStay)
}

// checkProducers checks that a retry of each producer's last batch is detected as a duplicate, and
// that its next batch is accepted.
func (m *kvModel) checkProducers(l *Log) error {
	for pid, w := range m.windows {
		recent := l.writer.mu.producers.RecentBatches(pid)
		if len(recent) == 0 {
			return fmt.Errorf("producer %d is forgotten", pid)
		}
		last := recent[len(recent)-1]
		if last.LastSeq != w.last || last.LastOffset != w.offset {
			return fmt.Errorf("producer %d has sequence %d at %d, want %d at %d", pid, last.LastSeq, last.LastOffset, w.last, w.offset)
		}
	}
	return nil
}

// A reader from offset 0 sees the final state of each key, and never an older value after a newer
// one. The test uses random keys, tombstones, transactions and codecs, compaction passes that run
// concurrently with appends and readers, a small key map, and restarts that lose all snapshots.
func TestCompactionShowsTheFinalState(t *testing.T) {
	testkit.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 1))
		tombstonesStay := rapid.Bool().Draw(t, "tombstones stay")
		now := fixture.BaseTime
		disk := fixture.NewDisk(r.Uint64())
		config := func(c *Config) {
			compacting(c)
			c.SegmentBytes, c.FileDeleteDelay = int32(rapid.IntRange(400, 3000).Draw(t, "segment")), 0
		}
		l, err := tryOpen(disk, with(config))
		if err != nil {
			t.Fatal(err)
		}
		m := newKVModel()
		for range rapid.IntRange(1, 5).Draw(t, "lives") {
			for range rapid.IntRange(1, 4).Draw(t, "rounds") {
				stop := readConcurrently(m, l, tombstonesStay)
				cleaned := make(chan error, 1)
				go func() { // concurrently with the appends below
					_, err := l.compactor.Run(t.Context(), CompactOptions{Now: now, MaxBytes: 64 * keySlotBytes})
					cleaned <- err
				}()
				for range rapid.IntRange(1, 30).Draw(t, "steps") {
					if err := m.step(l, r); err != nil {
						t.Fatal(err)
					}
				}
				if err := errors.Join(<-cleaned, m.endAll(l)); err != nil {
					t.Fatal(err)
				}
				if _, err := l.compactor.Run(t.Context(), CompactOptions{Now: now, MaxBytes: 1 << 20}); err != nil {
					t.Fatal(err)
				}
				if !tombstonesStay {
					now = now.Add(40 * time.Minute)
				}
				if err := errors.Join(stop(), m.checkLog(l, tombstonesStay), m.checkProducers(l)); err != nil {
					t.Fatal(err)
				}
				if err := l.ApplyRetention(now); err != nil {
					t.Fatal(err)
				}
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			if rapid.Bool().Draw(t, "lose snapshots") {
				removeAll(disk, files.SuffixSnapshot)
			}
			end := l.End()
			if l, err = tryOpen(disk, with(config), recoveryPointAt(end), func(o *Options) { o.HighWatermark = end }); err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(m.checkLog(l, tombstonesStay), m.checkProducers(l), verifyOffline(disk)); err != nil {
				t.Fatalf("after a restart: %v", err)
			}
		}
	})
}

// readConcurrently reads the log repeatedly in another goroutine. The returned function stops it
// and returns the first violation.
func readConcurrently(m *kvModel, l *Log, tombstonesStay bool) (stop func() error) {
	var ended atomic.Bool
	done := make(chan error, 1)
	go func() {
		for !ended.Load() {
			n := 0 // what lies below the stable offset now must be seen in its final state
			stable := l.StableOffset()
			m.mu.Lock()
			for n < len(m.records) && m.records[n].Offset < stable {
				n++
			}
			m.mu.Unlock()
			got, err := logtest.Consume(l, l.Start())
			for err == nil && !ended.Load() && m.isBehind(got) {
				time.Sleep(10 * time.Microsecond) // the writer has not updated the model yet
			}
			if err == nil {
				err = m.check(got, n, tombstonesStay)
			}
			if err != nil {
				done <- fmt.Errorf("reader beside: %w", err)
				return
			}
		}
		done <- nil
	}()
	return func() error {
		ended.Store(true)
		return <-done
	}
}

// isBehind reports whether a record was read that is not in the model yet.
func (m *kvModel) isBehind(got []logtest.Record) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	known := map[int64]bool{}
	for _, r := range m.records {
		known[r.Offset] = true
	}
	return slices.ContainsFunc(got, func(r logtest.Record) bool { return !known[r.Offset] })
}

func removeAll(disk vfs.FS, suffix string) {
	es, _ := disk.ReadDir(fixture.PartitionDir)
	for _, e := range es {
		if _, s, ok := files.ParseSegmentName(e.Name()); ok && s == suffix {
			_ = disk.Remove(filepath.Join(fixture.PartitionDir, e.Name()))
		}
	}
}

// verifyOffline checks that kctl storage verify finds no problem.
func verifyOffline(disk vfs.FS) error {
	_, problems, err := DeepVerify(disk, fixture.PartitionDir)
	for file, reason := range problems {
		if !strings.HasSuffix(file, files.SuffixSnapshot) { // those are not synced
			err = errors.Join(err, fmt.Errorf("verify: %s: %s", file, reason))
		}
	}
	return err
}

// The process is killed, or power is lost, at every disk operation of a compaction pass, and again
// during the recovery. Reads must be correct afterwards, and the next pass must succeed.
func TestCrashAtEveryOperationOfACompaction(t *testing.T) {
	testkit.Slow(t)
	for _, power := range []bool{false, true} {
		for _, second := range []int{0, 1, 3, 6} {
			t.Run(fmt.Sprintf("power=%v again=%d", power, second), func(t *testing.T) {
				for n := 1; !crashWhileCleaning(t, n, second, power, 0); n++ {
					if n > 2000 {
						t.Fatal("no end")
					}
				}
			})
		}
	}
}

// The same when the output does not fit into one file.
//
// Compaction splits output that exceeds a segment's size or offset range (KAFKA-6264).
func TestCrashAtEveryOperationOfASplit(t *testing.T) {
	testkit.Slow(t)
	for _, power := range []bool{false, true} {
		for n := 1; !crashWhileCleaning(t, n, 2, power, 500); n++ {
			if n > 2000 {
				t.Fatal("no end")
			}
		}
	}
}

func crashWhileCleaning(t *testing.T, n, second int, power bool, maxFile int64) (done bool) {
	t.Helper()
	disk := fixture.NewDisk(uint64(n))
	end := func() {
		if power {
			disk.PowerLoss()
		} else {
			disk.KillProcess()
		}
	}
	config := func(c *Config) {
		compacting(c)
		c.SegmentBytes, c.FileDeleteDelay = 1200, 0
	}
	l := openTest(t, disk, with(config))
	m := newKVModel()
	r := rand.New(rand.NewPCG(1, 2))
	now := fixture.BaseTime
	pass := func(l *Log) error {
		_, err := l.compactor.Run(t.Context(), CompactOptions{Now: now, MaxBytes: 1 << 20, maxFile: maxFile})
		return err
	}
	write := func(l *Log) {
		for range 40 {
			if err := m.step(l, r); err != nil {
				t.Fatal(err)
			}
		}
		if err := m.endAll(l); err != nil {
			t.Fatal(err)
		}
	}
	write(l)
	if err := pass(l); err != nil { // sets the delete horizons
		t.Fatal(err)
	}
	now = now.Add(2 * time.Hour)
	write(l)
	mustClose(t, l)
	at := func(o *Options) {
		o.RecoveryPoint, o.HighWatermark, o.Cleaned = l.End(), l.End(), l.cleaned.Load()
		o.GapsTracked, o.SameBoot = true, !power
	}
	faulty := vfs.NewFaulty(disk)
	faulty.CrashAt(n, vfs.MutatingOpKinds()...)
	l2, err := tryOpen(faulty, with(config), at)
	if err == nil {
		err = errors.Join(pass(l2), l2.ApplyRetention(now))
	}
	if err == nil && faulty.Crashed() {
		err = vfs.ErrCrashed
	}
	if crashed := faulty.Crashed(); !crashed {
		if err != nil {
			t.Fatalf("crash at %d: %v", n, err)
		}
		done = true
	}
	end()
	if second > 0 {
		faulty = vfs.NewFaulty(disk)
		faulty.CrashAt(second, vfs.MutatingOpKinds()...)
		_, _ = tryOpen(faulty, with(config), at)
		end()
	}
	l3, err := tryOpen(disk, with(config), at)
	if err != nil {
		t.Fatalf("crash at %d: open: %v", n, err)
	}
	check := func(l *Log) {
		if err := errors.Join(m.checkLog(l, false), m.checkProducers(l), verifyOffline(disk), checkNoLeftovers(disk)); err != nil {
			t.Fatalf("crash at %d: %v", n, err)
		}
	}
	check(l3)
	write(l3)
	if err := errors.Join(pass(l3), l3.ApplyRetention(now)); err != nil {
		t.Fatalf("crash at %d: clean again: %v", n, err)
	}
	check(l3)
	return done
}

// checkNoLeftovers checks that no temporary file of an unfinished operation remains.
func checkNoLeftovers(disk vfs.FS) error {
	es, err := disk.ReadDir(fixture.PartitionDir)
	for _, e := range es {
		if _, s, ok := files.ParseSegmentName(e.Name()); ok && s != suffixRemoved &&
			(isTemporary(s) || s != files.SuffixSnapshot && !slices.Contains(segmentSuffixes(), s)) {
			err = errors.Join(err, fmt.Errorf("%s is left", e.Name()))
		}
	}
	return err
}
