package wal

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

const someID = FileGeneration(0x0102030400000007)

// sample is a file with four commits, of one, three, nine and two sectors.
type sample struct {
	file     []byte
	commits  []string
	commitOf map[int]int // by sector
}

// newSample writes each commit while the given number of earlier ones are still in flight.
func newSample(inFlight int) sample {
	s := sample{commitOf: map[int]int{}}
	var starts []int64
	for i, size := range []int{10, 2*payloadSize + 1, 9 * payloadSize, 2 * payloadSize} {
		commit := bytes.Repeat([]byte{byte(i)}, size)
		for n := range (size + payloadSize - 1) / payloadSize {
			s.commitOf[len(s.file)/SectorSize+n] = i
		}
		starts = append(starts, int64(len(s.file)))
		at := CommitPosition{ID: someID, Pos: starts[i], Synced: starts[max(0, i-inFlight)]}
		s.file, s.commits = append(s.file, new(Writer).encode(at, commit)...), append(s.commits, string(commit))
	}
	return s
}

func read(t testing.TB, format Format, file []byte) (commits []string, corrupt *files.CorruptError) {
	disk := vfs.NewMem(1)
	if err := vfs.WriteSynced(disk, "/f", file); err != nil {
		t.Fatal(err)
	}
	return readFile(t, disk, "/f", format)
}

func readFile(t testing.TB, fsys vfs.FS, path string, format Format) (commits []string, corrupt *files.CorruptError) {
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err == nil {
		defer func() { _ = f.Close() }()
		corrupt, err = Read(f, format, someID, func(c []byte) error {
			commits = append(commits, string(c))
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return commits, corrupt
}

func TestCommitsOnTheRealFileSystem(t *testing.T) {
	path, want := filepath.Join(t.TempDir(), "f"), newSample(0).commits
	f, err := Open(vfs.OS(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if err := FillWithZeros(f, 0, zeroStep+BlockSize); err != nil {
		t.Fatal(err)
	}
	var w Writer
	at := CommitPosition{ID: someID}
	for _, c := range want {
		if err := w.Commit(f, at, []byte(c)); err != nil {
			t.Fatal(err)
		}
		at.Pos += CommitSizeOnDisk(len(c))
		at.Synced = at.Pos
	}
	if got, corrupt := readFile(t, vfs.OS(), path, FormatPipelined); corrupt != nil || !slices.Equal(got, want) {
		t.Errorf("%d commits, corruption %v", len(got), corrupt)
	}
}

// Every changed byte is reported as corruption of its sector, even in the last commit, and only the
// commit that contains it is lost.
func TestEveryChangedByteIsCorruption(t *testing.T) {
	s := newSample(1)
	for pos := range s.file {
		lost, used := s.commitOf[pos/SectorSize]
		if !used {
			continue
		}
		changed := slices.Clone(s.file)
		changed[pos] ^= 1 << (pos % 8)
		got, corrupt := read(t, FormatPipelined, changed)
		if want := slices.Delete(slices.Clone(s.commits), lost, lost+1); !slices.Equal(got, want) {
			t.Fatalf("byte %d: %d commits are read", pos, len(got))
		}
		if corrupt == nil || corrupt.Pos != int64(pos-pos%SectorSize) {
			t.Fatalf("byte %d: corruption %v", pos, corrupt)
		}
	}
}

// An unwritten sector ends the file if its commit may have been in flight, and is corruption
// otherwise.
func TestUnwrittenSectors(t *testing.T) {
	for inFlight := range 3 {
		s := newSample(inFlight)
		ofAnotherUse := new(Writer).encode(CommitPosition{ID: someID + 1}, make([]byte, len(s.file)))
		for name, content := range map[string][]byte{"zeros": make([]byte, len(s.file)), "old sectors": ofAnotherUse} {
			for index, commit := range s.commitOf {
				torn, pos := slices.Clone(s.file), index*SectorSize
				copy(torn[pos:pos+SectorSize], content[pos:])
				got, corrupt := read(t, FormatPipelined, torn)
				interrupted := commit >= len(s.commits)-1-inFlight
				if interrupted && (corrupt != nil || !slices.Equal(got, s.commits[:commit])) ||
					!interrupted && (corrupt == nil || corrupt.Pos != int64(pos) || len(got) != len(s.commits)-1) {
					t.Errorf("%d in flight, %s at %d: %d commits, corruption %v", inFlight, name, pos, len(got), corrupt)
				}
			}
		}
	}
}

func TestTruncatedLastCommit(t *testing.T) {
	s := newSample(0)
	for size := len(s.file) - BlockSize; size < len(s.file)-BlockSize+2*SectorSize; size += 100 {
		if got, corrupt := read(t, FormatPipelined, s.file[:size]); corrupt != nil || !slices.Equal(got, s.commits[:3]) {
			t.Errorf("end at %d: %d commits, corruption %v", size, len(got), corrupt)
		}
	}
}

// The file was written by the code of release 0.8.0, and has commits of one, three and two sectors.
func TestSequentialFormat(t *testing.T) {
	file, err := os.ReadFile("testdata/sequential")
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for i, size := range []int{10, 985, 984} {
		want = append(want, string(bytes.Repeat([]byte{byte(i)}, size)))
	}
	if got, corrupt := read(t, FormatSequential, file); corrupt != nil || !slices.Equal(got, want) {
		t.Errorf("%d commits, corruption %v", len(got), corrupt)
	}
	for index, commit := range []int{0, 1, 1, 1, 2, 2} {
		torn := slices.Clone(file)
		clear(torn[index*SectorSize:][:SectorSize])
		got, corrupt := read(t, FormatSequential, torn)
		if !slices.Equal(got, slices.Delete(slices.Clone(want), commit, commit+1)) || (corrupt == nil) != (commit == 2) {
			t.Errorf("sector %d is unwritten: %d commits, corruption %v", index, len(got), corrupt)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(newSample(1).file)
	f.Fuzz(func(t *testing.T, file []byte) {
		for _, format := range []Format{FormatSequential, FormatPipelined} {
			commits, _ := read(t, format, file)
			size := 0
			for _, c := range commits {
				size += len(c)
			}
			if size > len(file) {
				t.Fatalf("%d bytes of commits in a file of %d", size, len(file))
			}
		}
	})
}
