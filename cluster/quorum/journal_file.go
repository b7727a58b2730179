package quorum

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/wal"
)

const (
	journalName = "raft.journal"
	// journalHalf is the size of each half of the journal. It holds 128 small appends.
	journalHalf = 512 << 10
	// journalHeader is the only commit of the journal's first block.
	journalHeader = "Karst metadata log journal 1"
)

// journalKey is the key of the journalLink in raft.db.
var journalKey = []byte("KarstJournal")

// journalLink ties a journal to one raft.db, which stores it. The zero value means that the journal
// is retired: raft.db has all of its entries.
type journalLink struct {
	id wal.FileGeneration // random; the ID of the header
	// round is the oldest round with entries that raft.db may be missing. A round is one use of a
	// half of the file. Rounds count from 1, and alternate between the halves.
	round uint64
}

func (l journalLink) encode() []byte {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(l.id)), l.round)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

func decodeJournalLink(b []byte) (l journalLink, ok bool) {
	if len(b) >= 16 {
		l = journalLink{wal.FileGeneration(binary.BigEndian.Uint64(b)), binary.BigEndian.Uint64(b[8:])}
	}
	return l, bytes.Equal(b, l.encode())
}

// journalFile is a header block followed by two halves. Each of the three has the format of a file
// of package wal. The header verifies that this is the file that raft.db links to, because a half
// with another ID merely looks empty.
type journalFile struct {
	vfs.File
	id       wal.FileGeneration
	halfSize int64
}

// section presents a part of a file as a whole file to package wal.
type section struct {
	vfs.File
	start, size int64
}

func (s section) ReadAt(b []byte, pos int64) (int, error)  { return s.File.ReadAt(b, s.start+pos) }
func (s section) WriteAt(b []byte, pos int64) (int, error) { return s.File.WriteAt(b, s.start+pos) }
func (s section) Size() (int64, error)                     { return s.size, nil }

func (f *journalFile) size() int64     { return wal.BlockSize + 2*f.halfSize }
func (f *journalFile) header() section { return section{f.File, 0, wal.BlockSize} }

func (f *journalFile) half(round uint64) section {
	return section{f.File, wal.BlockSize + int64(round%2)*f.halfSize, f.halfSize}
}

func (f *journalFile) idOf(round uint64) wal.FileGeneration { return f.id + wal.FileGeneration(round) }

// create makes an empty, durable journal at path. The caller closes f.File if it is set.
func (f *journalFile) create(fsys vfs.FS, path string) error {
	private, err := fsys.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) // entries hold credentials
	if err != nil {
		return err
	}
	if err := private.Close(); err != nil {
		return err
	}
	if f.File, err = wal.Open(fsys, path); err != nil {
		return err
	}
	if err := wal.FillWithZeros(f, 0, f.size()); err != nil {
		return err
	}
	if err := new(wal.Writer).Commit(f.header(), wal.CommitPosition{ID: f.id}, []byte(journalHeader)); err != nil {
		return err
	}
	return vfs.SyncDirIfPossible(fsys, filepath.Dir(path))
}

// readEntries returns the entries of a round and the one after it.
func (f *journalFile) readEntries(round uint64) (logs []*raft.Log, err error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size != f.size() {
		return nil, fmt.Errorf("the journal has %d bytes instead of %d", size, f.size())
	}
	linked := false
	err = f.header().read(f.id, func(commit []byte) error {
		linked = string(commit) == journalHeader
		return nil
	})
	if err == nil && !linked {
		err = errors.New("the journal was overwritten, or belongs to another " + boltName)
	}
	for r := round; err == nil && r <= round+1; r++ {
		err = f.half(r).read(f.idOf(r), func(commit []byte) error {
			more, err := decodeLogs(commit)
			logs = append(logs, more...)
			return err
		})
	}
	return logs, err
}

func (s section) read(id wal.FileGeneration, visit func(commit []byte) error) error {
	corrupt, err := wal.Read(s, wal.FormatPipelined, id, visit)
	if err == nil && corrupt != nil {
		return fmt.Errorf("at byte %d: %s", s.start+corrupt.Pos, corrupt.Reason)
	}
	return err
}

// logHeader precedes the data and the extensions of each entry in a commit.
type logHeader struct {
	Index, Term      uint64
	Seconds          int64 // of AppendedAt
	Nanoseconds      uint32
	Data, Extensions uint32 // lengths
	Type             raft.LogType
}

var logHeaderSize = binary.Size(logHeader{})

func encodedSize(logs []*raft.Log) (n int) {
	for _, l := range logs {
		n += logHeaderSize + len(l.Data) + len(l.Extensions)
	}
	return n
}

func encodeLogs(logs []*raft.Log) []byte {
	b := make([]byte, 0, encodedSize(logs))
	for _, l := range logs {
		b, _ = binary.Append(b, binary.BigEndian, logHeader{ // cannot fail: the size is fixed
			Index: l.Index, Term: l.Term, Seconds: l.AppendedAt.Unix(), Nanoseconds: uint32(l.AppendedAt.Nanosecond()),
			Data: uint32(len(l.Data)), Extensions: uint32(len(l.Extensions)), Type: l.Type,
		})
		b = append(append(b, l.Data...), l.Extensions...)
	}
	return b
}

// decodeLogs returns entries that share no memory with b.
func decodeLogs(b []byte) (logs []*raft.Log, err error) {
	for len(b) > 0 {
		var h logHeader
		n, err := binary.Decode(b, binary.BigEndian, &h)
		if b = b[n:]; err != nil || h.Nanoseconds >= 1e9 || uint64(h.Data)+uint64(h.Extensions) > uint64(len(b)) {
			return nil, wal.ErrMalformed
		}
		logs = append(logs, &raft.Log{
			Index: h.Index, Term: h.Term, Type: h.Type, AppendedAt: time.Unix(h.Seconds, int64(h.Nanoseconds)),
			Data: bytes.Clone(b[:h.Data]), Extensions: bytes.Clone(b[h.Data:][:h.Extensions]),
		})
		b = b[h.Data:][h.Extensions:]
	}
	return logs, nil
}
