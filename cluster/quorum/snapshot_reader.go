package quorum

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// snapshotReader reads the newest snapshot that Raft's own store has written. A dry run cannot use
// that store, because it creates and deletes a file whenever it is opened.
type snapshotReader struct {
	dir, newest string // newest is empty if there is no snapshot
}

// snapshotFile is the content of a snapshot's meta.json.
type snapshotFile struct {
	raft.SnapshotMeta
	CRC []byte // of state.bin
}

func (s snapshotReader) describe(id string) (f snapshotFile, err error) {
	b, err := os.ReadFile(filepath.Join(s.dir, id, "meta.json"))
	if err == nil {
		err = json.Unmarshal(b, &f)
	}
	return f, err
}

// List implements raft.SnapshotStore. Like Raft's, it leaves out a snapshot that it cannot read.
func (s snapshotReader) List() (list []*raft.SnapshotMeta, _ error) {
	if f, err := s.describe(s.newest); err == nil {
		list = append(list, &f.SnapshotMeta)
	}
	return list, nil
}

// Open implements raft.SnapshotStore.
func (s snapshotReader) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	f, err := s.describe(id)
	if err != nil {
		return nil, nil, err
	}
	state, err := os.ReadFile(filepath.Join(s.dir, id, "state.bin"))
	if err != nil {
		return nil, nil, err
	}
	sum := crc64.Checksum(state, crc64.MakeTable(crc64.ECMA))
	if !bytes.Equal(f.CRC, binary.BigEndian.AppendUint64(nil, sum)) {
		return nil, nil, errors.New("the snapshot does not match its checksum")
	}
	return &f.SnapshotMeta, io.NopCloser(bytes.NewReader(state)), nil
}

// Create implements raft.SnapshotStore.
func (snapshotReader) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport,
) (raft.SnapshotSink, error) {
	return nil, errors.New("the metadata log is open only for reading")
}
