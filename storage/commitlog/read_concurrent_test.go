package commitlog

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// onDisk opens a log in a temporary directory of the real filesystem.
func onDisk(t testing.TB, change ...func(*Options)) *Log {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "t-0")
	l := openTest(t, vfs.OS(), append([]func(*Options){func(o *Options) { o.Dir = dir }}, change...)...)
	t.Cleanup(l.CloseWithoutSync)
	return l
}

// Readers run on a real disk while the log is appended to, synced, truncated and trimmed. They get
// complete, correct batches or an error, and never see a partial truncation.
func TestReadsDuringTruncationAndDeletion(t *testing.T) {
	testkit.Slow(t)
	l := onDisk(t, with(func(c *Config) { c.FileDeleteDelay = 0 }), func(o *Options) { o.Cache = NewFileCache(8) })
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() { readUntil(t, l, stop) })
	}
	for i := range 400 {
		mustAppend(t, l, fixture.BatchSpec{N: 1 + i%3, Size: 200})
		var err error
		switch {
		case i%37 == 36:
			err = l.TruncateTo(fixture.AnyEpoch, l.End()-20)
		case i%53 == 52:
			l.SetHighWatermark(l.End() - 30)
			err = errors.Join(l.AdvanceStartOffset(l.HighWatermark()-30), l.ApplyRetention(fixture.BaseTime.Add(time.Duration(i)*time.Minute)))
		case i%10 == 9:
			err = l.Sync()
		case i%97 == 96:
			err = l.TruncateFully(fixture.AnyEpoch, l.End()+5)
		}
		if err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
	}
	close(stop)
	wg.Wait()
}

// A reader has listed the segments, and then the log restarts below them.
func TestOffsetBelowTruncatedLogIsNotReportedAsArchived(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	if err := l.TruncateFully(fixture.AnyEpoch, 100); err != nil {
		t.Fatal(err)
	}
	listed := l.segments.all()
	if err := l.reader.checkLocal(listed, 90); !errors.As(err, new(*NotLocalError)) {
		t.Errorf("before the truncation: %v", err)
	}
	l.truncator.lowerOffsets(90)
	if err := l.reader.checkLocal(listed, 90); !errors.Is(err, errRetired) {
		t.Errorf("during the truncation: %v", err)
	}
	if err := l.TruncateFully(fixture.AnyEpoch, 90); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, fixture.BatchSpec{N: 20})
	if err := l.reader.checkLocal(listed, 90); !errors.Is(err, errRetired) {
		t.Errorf("after the truncation: %v", err)
	}
}

func readUntil(t *testing.T, l *Log, stop chan struct{}) {
	for from := int64(0); ; {
		select {
		case <-stop:
			return
		default:
		}
		s, err := l.Read(ReadOptions{From: from, Before: noLimit, MaxBytes: 1500, WholeFirst: true})
		if outside := new(OffsetRangeError); errors.As(err, &outside) {
			from = outside.Start
			continue
		}
		if err != nil {
			t.Errorf("read at %d: %v", from, err)
			return
		}
		p, err := s.Append(nil)
		s.Release()
		if err != nil {
			t.Errorf("append slice at %d: %v", from, err)
			return
		}
		if len(p) == 0 {
			from = l.Start()
			continue
		}
		for len(p) >= 61 {
			b, rest, ok := firstBatch(p)
			if !ok {
				break
			}
			if err := b.Check(); err != nil || b.LastOffset() < from {
				t.Errorf("from %d: batch %d-%d: %v", from, b.BaseOffset(), b.LastOffset(), err)
				return
			}
			from, p = b.NextOffset(), rest
		}
	}
}

// A slice returns the bytes from the time of the read, whatever is truncated or deleted afterwards.
func TestSliceSurvivesTruncationAndDeletion(t *testing.T) {
	l := onDisk(t, with(func(c *Config) { c.FileDeleteDelay = 0 }))
	for range 60 {
		mustAppend(t, l, fixture.BatchSpec{Size: 200})
	}
	l.SetHighWatermark(50)
	first, err := l.Read(ReadOptions{From: 0, Before: noLimit, MaxBytes: 3000})
	if err != nil {
		t.Fatal(err)
	}
	last, err := l.Read(ReadOptions{From: 55, Before: noLimit, MaxBytes: 3000})
	if err != nil {
		t.Fatal(err)
	}
	wantFirst, _ := first.Append(nil)
	wantLast, _ := last.Append(nil)
	if len(wantFirst) == 0 || len(wantLast) == 0 {
		t.Fatal("nothing read")
	}
	if err := errors.Join(l.AdvanceStartOffset(40), l.ApplyRetention(fixture.BaseTime), l.TruncateTo(fixture.AnyEpoch, 50)); err != nil {
		t.Fatal(err)
	}
	for range 20 {
		mustAppend(t, l, fixture.BatchSpec{Size: 200, Content: "other"})
	}
	if got, err := first.Append(nil); err != nil || !bytes.Equal(got, wantFirst) {
		t.Fatalf("deleted: %v", err)
	}
	if got, err := last.Append(nil); err != nil || !bytes.Equal(got, wantLast) {
		t.Fatalf("cut: %v", err)
	}
	first.Release()
	last.Release()
	if n := len(logtest.ReadAll(t, l, l.Start())); n < 30 {
		t.Fatalf("%d batches", n)
	}
}

// A search that has an index mapped can continue while the segment is truncated so far that no
// index entry is left.
func TestMappedIndexSurvivesTruncation(t *testing.T) {
	l := onDisk(t)
	for len(l.segments.all()) < 2 {
		mustAppend(t, l, fixture.BatchSpec{Size: 200})
	}
	s := l.segments.all()[0]
	d, err := s.diskIndex()
	if err != nil {
		t.Fatal(err)
	}
	offsets, err := d.offsets.acquire()
	if err != nil {
		t.Fatal(err)
	}
	defer d.offsets.release()
	times, err := d.times.acquire()
	if err != nil {
		t.Fatal(err)
	}
	defer d.times.release()
	if err := l.TruncateTo(fixture.AnyEpoch, 1); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		mustAppend(t, l, fixture.BatchSpec{Size: 200})
	}
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	err = vfs.CatchMappingFault(func() {
		if e, ok := files.SearchOffsetIndex(offsets.Bytes(), d.nOffsets, files.MaxRelOffset); !ok || int64(e.Rel) < 5 {
			t.Errorf("last offset entry: %+v, %v", e, ok)
		}
		if e, ok := files.SearchTimeIndex(times.Bytes(), d.nTimes, s.closedMax.Load().Timestamp+1); !ok || e != *s.closedMax.Load() {
			t.Errorf("last time entry: %+v, %v, want %+v", e, ok, *s.closedMax.Load())
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// A reader that loads a segment's index for the first time, while a truncation removes the segment,
// leaves no index files behind.
func TestReaderWritesNoIndexFilesForRemovedSegment(t *testing.T) {
	l := onDisk(t)
	for len(l.segments.all()) < 3 {
		mustAppend(t, l, fixture.BatchSpec{Size: 200})
	}
	s := l.segments.all()[1]
	s.mu.Lock() // like a reader that loads the index
	f, err := s.file.acquire()
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- l.TruncateTo(fixture.AnyEpoch, s.base-1) }()
	gone := func() bool { _, err := os.Stat(s.path); return err != nil }
	for until := time.Now().Add(50 * time.Millisecond); !gone() && time.Now().Before(until); { // it must not be removed yet
		runtime.Gosched()
	}
	x, err := s.loadIndex(f, s.size.Load())
	if err == nil {
		_, err = s.closeIndexLocked(x)
	}
	s.mu.Unlock()
	s.file.release()
	if err := errors.Join(err, <-done); err != nil {
		t.Fatal(err)
	}
	if left, err := filepath.Glob(s.stem + ".*"); err != nil || len(left) > 0 {
		t.Fatalf("left of the segment: %v, %v", left, err)
	}
}

// A reader that finds the transaction index of a removed segment corrupt does not write a new one.
func TestReaderWritesNoTransactionIndexForRemovedSegment(t *testing.T) {
	l := onDisk(t)
	for len(l.segments.all()) < 3 {
		mustAppend(t, l, fixture.BatchSpec{Size: 200})
	}
	s := l.segments.all()[1]
	if err := l.TruncateTo(fixture.AnyEpoch, s.base-1); err != nil {
		t.Fatal(err)
	}
	err := s.storeTxnIndex([]files.TxnIndexEntry{{ProducerID: 1, First: s.base, Last: s.base + 1}})
	if !errors.Is(err, errRetired) {
		t.Errorf("stored: %v", err)
	}
	if left, err := filepath.Glob(s.stem + ".*"); err != nil || len(left) > 0 {
		t.Errorf("left of the segment: %v, %v", left, err)
	}
}

// tcpPair is a connection over loopback.
func tcpPair(t testing.TB) (client, server *net.TCPConn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	c, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	s, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = c.Close(), s.Close() })
	return c.(*net.TCPConn), s.(*net.TCPConn)
}

func TestSliceWritesToSocket(t *testing.T) {
	l := onDisk(t, with(func(c *Config) { c.SegmentBytes = 64 << 20 }))
	for range 40 {
		mustAppend(t, l, fixture.BatchSpec{Size: 100_000})
	}
	s, err := l.Read(ReadOptions{From: 0, Before: noLimit, MaxBytes: 1 << 30})
	if err != nil || s.Len() < 4_000_000 {
		t.Fatal(s.Len(), err)
	}
	defer s.Release()
	want, err := s.Append(nil)
	if err != nil {
		t.Fatal(err)
	}
	client, server := tcpPair(t)
	for _, w := range []io.Writer{server, struct{ io.Writer }{server}} { // sendfile, and by copying
		got := make(chan []byte)
		go func() {
			p := make([]byte, s.Len())
			_, _ = io.ReadFull(client, p)
			got <- p
		}()
		n, err := s.WriteTo(w)
		if err != nil || n != int64(s.Len()) || !bytes.Equal(<-got, want) {
			t.Fatalf("%T: %d bytes, %v", w, n, err)
		}
	}
}

// A file that is shorter than the slice causes an error.
func TestShortFileIsAnError(t *testing.T) {
	l := onDisk(t)
	mustAppend(t, l, fixture.BatchSpec{Size: 2000})
	s, err := l.Read(ReadOptions{From: 0, Before: noLimit, MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	if err := s.file.v.Truncate(1000); err != nil {
		t.Fatal(err)
	}
	client, server := tcpPair(t)
	go func() { _, _ = io.Copy(io.Discard, client) }()
	for _, w := range []io.Writer{server, struct{ io.Writer }{server}} {
		if n, err := s.WriteTo(w); !errors.Is(err, io.ErrUnexpectedEOF) || n > 1000 {
			t.Errorf("%T: %d bytes, %v", w, n, err)
		}
	}
	if p, err := s.Append([]byte("x")); !errors.Is(err, io.ErrUnexpectedEOF) || string(p) != "x" {
		t.Errorf("%q, %v", p, err)
	}
}

// Ten logs with ten segments each run with eight files open, and lose nothing.
func TestManySegmentsWorkWithFewDescriptors(t *testing.T) {
	cache := NewFileCache(8)
	disk := fixture.NewDisk(1)
	var logs []*Log
	for i := range 10 {
		logs = append(logs, openTest(t, disk, func(o *Options) {
			o.Dir, o.Cache = "/logs/t-"+string(rune('0'+i)), cache
		}))
	}
	for range 30 {
		for _, l := range logs {
			mustAppend(t, l, fixture.BatchSpec{Size: 1200})
		}
	}
	for _, l := range logs {
		if n := len(logtest.ReadAll(t, l, 0)); n != 30 || len(l.Segments()) != 10 {
			t.Fatalf("%d batches in %d segments", n, len(l.Segments()))
		}
		if _, _, err := l.OffsetForTime(0, noLimit); err != nil {
			t.Fatal(err)
		}
	}
	if n := cache.OpenCount(); n > 8 {
		t.Fatalf("%d files open", n)
	}
	for _, l := range logs {
		mustClose(t, l)
	}
	if n := cache.OpenCount(); n != 0 {
		t.Fatalf("%d files left open", n)
	}
}

// The test lists every disk operation, so that a missing sync shows up as a difference.
func TestExactSequenceOfDiskOperations(t *testing.T) {
	faulty := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, faulty)
	faulty.RecordOps(vfs.MutatingOpKinds()...)
	ops := func() []string {
		var all []string
		for _, op := range faulty.RecordedOps() {
			all = append(all, strings.ReplaceAll(strings.ReplaceAll(op.String(), fixture.PartitionDir, "D"), "000000000000000000", "~"))
		}
		faulty.RecordOps(vfs.MutatingOpKinds()...)
		return all
	}
	check := func(step string, want ...string) {
		t.Helper()
		if got := ops(); !slices.Equal(got, want) {
			t.Errorf("%s:\n got %q\nwant %q", step, got, want)
		}
	}
	for range 3 {
		mustAppend(t, l, fixture.BatchSpec{Size: 1200})
	}
	check("append is one write", "write D/~00.log 0+1271", "write D/~00.log 1271+1271", "write D/~00.log 2542+1271")
	mustAppend(t, l, fixture.BatchSpec{Size: 1200})
	check("roll: nothing is synced",
		"create D/~03.snapshot", "write D/~03.snapshot 0+38",
		"create D/~03.log", "write D/~03.log 0+1271")
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	check("sync: the names before any index, the closed segment with its indexes, the active one, the epochs",
		"syncdir D", "create D/~00.index", "write D/~00.index 0+16", "create D/~00.timeindex", "write D/~00.timeindex 0+12",
		"sync D/~00.log", "sync D/~00.index", "sync D/~00.timeindex", "syncdir D",
		"create D/~03.index", "create D/~03.timeindex", "sync D/~03.log",
		"create D/leader-epoch-checkpoint.tmp", "write D/leader-epoch-checkpoint.tmp 0+8", "sync D/leader-epoch-checkpoint.tmp",
		"rename D/leader-epoch-checkpoint.tmp D/leader-epoch-checkpoint", "syncdir D")
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	check("nothing to sync")
	if err := l.TruncateTo(fixture.AnyEpoch, 2); err != nil {
		t.Fatal(err)
	}
	check("cut: later segments first, then the file, synced",
		"remove D/~03.index", "remove D/~03.timeindex", "remove D/~03.log", "remove D/~03.txnindex", "syncdir D",
		"truncate D/~00.log 2542", "sync D/~00.log",
		"remove D/~00.index", "remove D/~00.timeindex",
		"create D/~00.index", "write D/~00.index 0+8", "create D/~00.timeindex", "write D/~00.timeindex 0+12",
		"remove D/~03.snapshot",
		"create D/leader-epoch-checkpoint.tmp", "write D/leader-epoch-checkpoint.tmp 0+8", "sync D/leader-epoch-checkpoint.tmp",
		"rename D/leader-epoch-checkpoint.tmp D/leader-epoch-checkpoint", "syncdir D")
}
