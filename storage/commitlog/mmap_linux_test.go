//go:build amd64 || arm64

package commitlog

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// mappedIn returns the number of mappings of .log files below dir, and their resident bytes.
func mappedIn(t *testing.T, dir string) (count, resident int) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	ours := false
	for line := range strings.Lines(string(text)) {
		if kib, ok := strings.CutPrefix(line, "Rss:"); ok && ours {
			n, _ := strconv.Atoi(strings.Fields(kib)[0])
			count, resident, ours = count+1, resident+n<<10, false
		}
		ours = ours || strings.Contains(line, dir) && strings.Contains(line, ".log")
	}
	return count, resident
}

func readFrom(t *testing.T, l *Log, from int64) (*Slice, []byte) {
	t.Helper()
	s, err := l.Read(ReadOptions{From: from, Before: noLimit, MaxBytes: 1 << 30})
	content, readErr := s.Append(nil)
	if err = cmp.Or(err, readErr); err != nil || len(content) == 0 {
		t.Fatalf("%d bytes, %v", len(content), err)
	}
	t.Cleanup(s.Release)
	return &s, content
}

// mustMap requests the mapping twice, because a small range is mapped only on the second read.
func mustMap(t *testing.T, s *Slice) []byte {
	t.Helper()
	s.MappedBytes()
	if s.MappedBytes() == nil {
		t.Fatal("no mapping")
	}
	return s.MappedBytes()
}

// guardedCopy copies the mapped bytes. It returns nil after a fault.
func guardedCopy(mapped []byte) (content []byte) {
	_ = vfs.CatchMappingFault(func() { content = bytes.Clone(mapped) })
	return content
}

func TestMappedBytesStayValidWhileSliceIsHeld(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *Log) error{
		"truncation": func(t *testing.T, l *Log) error {
			err := l.TruncateTo(fixture.AnyEpoch, 1)
			putAll(t, l, fixture.KV{Key: "other", Value: strings.Repeat("o", 3000)})
			return err
		},
		"emptying": func(_ *testing.T, l *Log) error { return l.TruncateFully(fixture.AnyEpoch, 0) },
		"compaction": func(t *testing.T, l *Log) error {
			cleanLogAt(t, l, fixture.BaseTime)
			if l.Size() > 5000 {
				t.Errorf("%d bytes are left", l.Size())
			}
			return nil
		},
		"deletion": func(_ *testing.T, l *Log) error {
			return errors.Join(makeCleanable(l), l.AdvanceStartOffset(l.End()), l.ApplyRetention(fixture.BaseTime))
		},
		"trimming": func(_ *testing.T, l *Log) error {
			l.ReleasePreallocatedSpace()
			return makeCleanable(l)
		},
		"move": func(t *testing.T, l *Log) error {
			from, to := l.Dir(), t.TempDir()
			m := l.StartLogDirMove(vfs.OS(), to)
			defer m.Close()
			return m.Complete(t.Context(), Options{FS: vfs.OS(), Dir: to}, func() error { return os.RemoveAll(from) })
		},
		"close": func(_ *testing.T, l *Log) error { return l.Close() },
		"end of the round": func(_ *testing.T, l *Log) error {
			l.dir().cache.maps.touched.Store(roundBytes + 1)
			l.dir().cache.maps.retireAll()
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := onDisk(t, with(compacting), with(func(c *Config) {
				c.SegmentBytes, c.FileDeleteDelay, c.Preallocate = 1<<20, 0, true
			}))
			dir := l.Dir()
			for i := range 20 {
				putAll(t, l, fixture.KV{Key: "k", Value: strings.Repeat(fmt.Sprint(i), 1000)})
			}
			whole, want := readFrom(t, l, 0)
			part := whole.Subslice(100, 100) // as a share fetch makes them
			if !part.Extend(whole, 200, whole.Len()-200) {
				t.Fatal("not extended")
			}
			mustMap(t, whole)
			mapped := mustMap(t, &part)
			whole.Release()
			if err := change(t, l); err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(guardedCopy(mapped), want[100:]) {
				t.Error("the mapped bytes have changed")
			}
			part.Release()
			l.CloseWithoutSync()
			if n, _ := mappedIn(t, dir); n > 0 || l.dir().cache.maps.open.Load() != 0 {
				t.Errorf("%d mappings are left", n)
			}
		})
	}
}

// sparseFile creates a segment file of size zero bytes. The returned function creates slices of it.
func sparseFile(t *testing.T, c *FileCache, path string, size int64, flag int) func(pos int64, n int) *Slice {
	t.Helper()
	file := newResource(c, func() (vfs.File, error) { return vfs.OS().OpenFile(path, flag|os.O_CREATE, 0o600) })
	f, err := file.acquire()
	if err == nil {
		err = f.Truncate(size)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.release(); file.retire() })
	return func(pos int64, n int) *Slice {
		s := (&Slice{file: file, n: int(size)}).Subslice(int(pos), n)
		t.Cleanup(s.Release)
		return &s
	}
}

func TestMappingsAndTheirPagesAreBounded(t *testing.T) {
	dir, cache := t.TempDir(), NewFileCache(1000)
	for i := range maxMappings + 10 {
		s := sparseFile(t, cache, filepath.Join(dir, fmt.Sprint(i, ".log")), 1000, os.O_RDWR)(0, 1000)
		if s.MappedBytes() != nil {
			t.Fatal("one small read got a mapping")
		}
		if got := s.MappedBytes() != nil; got != (i < maxMappings) {
			t.Fatalf("file %d: mapped %v", i, got)
		}
		s.Release()
	}
	// A busy file takes over the mapping of idle ones, and a client that does not read its socket
	// keeps no pages resident.
	const size, step = 4 * roundBytes, 1 << 20
	slice := sparseFile(t, cache, filepath.Join(dir, "busy.log"), size, os.O_RDWR)
	mapped := 0
	for pos := int64(0); pos < size; pos += step {
		mapped += len(guardedCopy(slice(pos, step).MappedBytes()))
		if pos%(8*step) != 0 {
			continue
		}
		if n, resident := mappedIn(t, dir); n > maxMappings || resident > roundBytes*3/2 {
			t.Fatalf("%d mappings with %d bytes", n, resident)
		}
	}
	if mapped < size-roundBytes {
		t.Errorf("%d of %d bytes were mapped", mapped, size)
	}
}

func TestFileOutgrowsItsMapping(t *testing.T) {
	s := sparseFile(t, NewFileCache(8), filepath.Join(t.TempDir(), "a.log"), 1000, os.O_RDWR)(0, 1000)
	early := mustMap(t, s)
	if _, err := s.file.v.WriteAt([]byte("late"), 3<<30); err != nil {
		t.Fatal(err)
	}
	late := s.Subslice(3<<30, 4)
	defer late.Release()
	if got := guardedCopy(mustMap(t, &late)); string(got) != "late" || len(guardedCopy(early)) != 1000 {
		t.Errorf("read %q", got)
	}
}

func TestNoMappingIfMmapFailsOrAddressSpaceIsLimited(t *testing.T) {
	dir, cache := t.TempDir(), NewFileCache(8)
	unmappable := sparseFile(t, cache, filepath.Join(dir, "a.log"), 1<<20, os.O_WRONLY)
	sound := sparseFile(t, cache, filepath.Join(dir, "b.log"), 1<<20, os.O_RDWR)
	if unmappable(0, 1<<20).MappedBytes() != nil || cache.maps.open.Load() != 0 {
		t.Fatal("mapped a file that cannot be read")
	}
	for reads := 0; sound(0, 1<<20).MappedBytes() == nil; reads++ {
		if reads > roundBytes>>20 {
			t.Fatal("one refusal has ended mappings for good")
		}
	}
	if archived := MemorySlice(new(make([]byte, 1<<20)), 0, 1<<20); archived.MappedBytes() != nil {
		t.Error("mapped a slice without a file")
	}

	if err := unix.Setrlimit(unix.RLIMIT_AS, &unix.Rlimit{Cur: 1 << 60, Max: unix.RLIM_INFINITY}); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = unix.Setrlimit(unix.RLIMIT_AS, &unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY})
	}()
	if sparseFile(t, cache, filepath.Join(dir, "c.log"), 1<<20, os.O_RDWR)(0, 1<<20).MappedBytes() != nil {
		t.Error("mapped under a limit of the address space")
	}
}

func TestMappingsCanBeRetiredUnderConcurrentReaders(t *testing.T) {
	l := onDisk(t)
	mustAppend(t, l, fixture.BatchSpec{Size: 3000})
	whole, want := readFrom(t, l, 0)
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			for i := range 2000 {
				s := whole.Subslice(0, whole.Len())
				if b := s.MappedBytes(); b != nil && !bytes.Equal(guardedCopy(b), want) {
					t.Error("wrong bytes")
				}
				s.Release()
				if i%7 == 0 {
					whole.file.mapped.end()
				}
			}
		})
	}
	readers.Wait()
	whole.file.mapped.end()
	if l.dir().cache.maps.open.Load() != 0 {
		t.Errorf("%d mappings are left", l.dir().cache.maps.open.Load())
	}
}

// hookedConn calls written after each write.
type hookedConn struct {
	net.Conn
	written func()
}

func (c *hookedConn) Write(p []byte) (int, error) {
	defer c.written()
	return c.Conn.Write(p)
}

// overTLS sends s and returns what arrived. It calls during after each record.
func overTLS(t *testing.T, s *Slice, during func()) ([]byte, error) {
	t.Helper()
	p := certstest.NewCA("broker")
	client, server := tcpPair(t)
	arrived := make(chan []byte)
	go func() {
		got, _ := io.ReadAll(tls.Client(client, &tls.Config{RootCAs: p.Pool(), ServerName: "127.0.0.1"}))
		arrived <- got
	}()
	below := &hookedConn{server, func() {}}
	cert := tls.Certificate{Certificate: [][]byte{p.Cert.Raw}, PrivateKey: p.Key}
	c := tls.Server(below, &tls.Config{Certificates: []tls.Certificate{cert}})
	err := c.Handshake()
	if err == nil {
		below.written = during
		_, err = s.WriteTo(c)
	}
	_ = server.Close()
	return <-arrived, err
}

func largeSlice(t *testing.T, change ...func(*Options)) (*Log, *Slice, []byte) {
	t.Helper()
	l := onDisk(t, append(change, with(func(c *Config) { c.SegmentBytes = 4 << 20 }))...)
	for i := range 10 {
		mustAppend(t, l, fixture.BatchSpec{Size: 100_000, Content: fmt.Sprint(i)})
	}
	s, content := readFrom(t, l, 1)
	return l, s, content
}

func TestTLSReadsTheMapping(t *testing.T) {
	disk := vfs.NewFaulty(vfs.OS())
	_, s, want := largeSlice(t, func(o *Options) { o.FS = disk })
	if m := mustMap(t, s); loadPages(s.view.bytes, 0, int64(len(m))) == unix.EINVAL {
		t.Skip("needs Linux 5.14")
	}
	before := disk.OpCount(vfs.OpRead)
	if got, err := overTLS(t, s, func() {}); err != nil || !bytes.Equal(got, want) || disk.OpCount(vfs.OpRead) > before {
		t.Errorf("%d of %d bytes with %d reads, %v", len(got), len(want), disk.OpCount(vfs.OpRead)-before, err)
	}
}

func TestFileTruncatedDuringTLSWrite(t *testing.T) {
	for name, size := range map[string]int64{"in the piece that is being sent": 256 << 10, "later": 768 << 10} {
		_, s, want := largeSlice(t)
		got, err := overTLS(t, s, func() { _ = s.file.v.Truncate(size) })
		if !errors.Is(err, io.ErrUnexpectedEOF) || len(got) == 0 || !bytes.HasPrefix(want, got) {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
	}
}

// A pipe copies on its reader's goroutine, where a fault would end the process.
func TestNonTLSWritersDoNotReceiveMappedBytes(t *testing.T) {
	l, s, _ := largeSlice(t)
	if _, err := s.WriteTo(io.Discard); err != nil || l.dir().cache.maps.open.Load() != 0 {
		t.Errorf("%d mappings, %v", l.dir().cache.maps.open.Load(), err)
	}
}

func TestMappedPagesAreEvicted(t *testing.T) {
	l, s, _ := largeSlice(t)
	evicted := func() bool { return l.segments.active().evict(0, evictUnit) && !s.file.v.Cached(s.pos) }
	if l.Sync() != nil || !evicted() {
		t.Skip("this file system does not evict pages")
	}
	guardedCopy(mustMap(t, s))
	testkit.Eventually(t, "the eviction", evicted)
}

// The device is a loop device that loses all its blocks.
func TestDeviceFailsUnderReaders(t *testing.T) {
	testkit.Slow(t)
	testkit.NeedsRoot(t)
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	shell := func(script string) ([]byte, error) {
		return exec.Command("sh", "-ec", "PATH=$PATH:/sbin:/usr/sbin; "+script, image, dir).CombinedOutput()
	}
	const mount = `truncate -s 32M "$0"; mkfs.ext4 -q -O ^has_journal "$0"; mount -o loop "$0" "$1"`
	if out, err := shell(mount); err != nil {
		testkit.SkipOrFail(t, "it needs loop devices and ext4: %s", out)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	disk := vfs.NewFaulty(vfs.OS())
	l, s, _ := largeSlice(t, func(o *Options) { o.FS, o.Dir = disk, filepath.Join(dir, "t-0") })
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	mapped := mustMap(t, s)
	s.file.v.DropCache(0)
	if out, err := shell(`truncate -s 0 "$0"; losetup -c "$(findmnt -no SOURCE "$1")"`); err != nil {
		t.Fatalf("%s: %v", out, err)
	}
	_, plain := tcpPair(t)
	if _, err := plain.Write(mapped); !errors.Is(err, syscall.EFAULT) {
		t.Errorf("write of mapped bytes: %v", err)
	}
	for name, send := range map[string]func() error{
		"TLS":      func() error { _, err := overTLS(t, s, func() {}); return err },
		"sendfile": func() error { _, err := s.WriteTo(plain); return err },
	} {
		before := disk.OpCount(vfs.OpRead)
		if err := send(); !errors.Is(err, syscall.EIO) || disk.OpCount(vfs.OpRead) == before {
			t.Errorf("%s: %v after %d preads", name, err, disk.OpCount(vfs.OpRead)-before)
		}
	}
}
