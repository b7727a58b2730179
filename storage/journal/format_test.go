package journal

import (
	"bytes"
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
)

const someFile = fileID(0x0102030400000007)

// sample returns a file with commits of one, three and two sectors, and those commits.
func sample() (file []byte, commits []string) {
	for i, size := range []int{10, 2*payloadSize + 1, 2 * payloadSize} {
		commit := bytes.Repeat([]byte{byte(i)}, size)
		file = appendCommit(file, someFile, uint32(len(file)/sectorSize), commit)
		commits = append(commits, string(commit))
	}
	return file, commits
}

func read(t testing.TB, file []byte) (commits []string, damage *files.CorruptError) {
	disk := vfs.NewMem(1)
	if err := vfs.WriteSynced(disk, "/f", file); err != nil {
		t.Fatal(err)
	}
	f, err := disk.OpenFile("/f", 0, 0)
	if err == nil {
		damage, err = readCommits(f, someFile, func(c []byte) error {
			commits = append(commits, string(c))
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return commits, damage
}

// Every changed byte is damage at its sector, also in the last commit, and costs only its own
// commit.
func TestEveryChangedByteIsDamage(t *testing.T) {
	file, commits := sample()
	commitOf := []int{0, 1, 1, 1, 2, 2}
	for pos := range file {
		changed := slices.Clone(file)
		changed[pos] ^= 1 << (pos % 8)
		got, damage := read(t, changed)
		lost := commitOf[pos/sectorSize]
		if want := slices.Delete(slices.Clone(commits), lost, lost+1); !slices.Equal(got, want) {
			t.Fatalf("byte %d: %d commits are read", pos, len(got))
		}
		if damage == nil || damage.Pos != int64(pos-pos%sectorSize) {
			t.Fatalf("byte %d: damage %v", pos, damage)
		}
	}
}

// An unwritten sector is a torn write in the last commit, and damage before it.
func TestUnwrittenSectors(t *testing.T) {
	file, commits := sample()
	ofAnotherFile := appendCommit(nil, someFile+1, 0, make([]byte, 6*payloadSize))
	for name, content := range map[string][]byte{"zeros": make([]byte, len(file)), "old blocks": ofAnotherFile} {
		for pos := 0; pos < len(file); pos += sectorSize {
			torn := slices.Clone(file)
			copy(torn[pos:pos+sectorSize], content[pos:])
			got, damage := read(t, torn)
			if pos >= 4*sectorSize && (damage != nil || !slices.Equal(got, commits[:2])) {
				t.Errorf("%s at %d: %d commits, damage %v", name, pos, len(got), damage)
			}
			if pos < 4*sectorSize && (damage == nil || damage.Pos != int64(pos)) {
				t.Errorf("%s at %d: damage %v", name, pos, damage)
			}
		}
	}
	for size := 4 * sectorSize; size < len(file); size += 100 {
		if got, damage := read(t, file[:size]); damage != nil || !slices.Equal(got, commits[:2]) {
			t.Errorf("end at %d: %d commits, damage %v", size, len(got), damage)
		}
	}
}

func FuzzEntry(f *testing.F) {
	e := entry{log: "orders-0", base: 100, pos: 4096, end: 130}
	f.Add(append(e.appendHead(nil, 3), "abc"...))
	f.Fuzz(func(t *testing.T, p []byte) {
		e, _, err := nextEntry(p)
		if err != nil {
			return
		}
		again, rest, err := nextEntry(append(e.appendHead(nil, int64(len(e.bytes))), e.bytes...))
		if err != nil || len(rest) > 0 || again.log != e.log || !bytes.Equal(again.bytes, e.bytes) ||
			[3]int64{again.base, again.pos, again.end} != [3]int64{e.base, e.pos, e.end} {
			t.Fatalf("%+v reads back as %+v: %v", e, again, err)
		}
	})
}

func FuzzFile(f *testing.F) {
	file, _ := sample()
	f.Add(file)
	f.Fuzz(func(t *testing.T, p []byte) {
		commits, _ := read(t, p)
		size := 0
		for _, c := range commits {
			size += len(c)
		}
		if size > len(p) {
			t.Fatalf("%d bytes of commits in a file of %d", size, len(p))
		}
	})
}
