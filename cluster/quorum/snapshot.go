package quorum

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
)

// A snapshot consists of a header and the metadata image, as package metadata encodes it. A
// snapshot without a header comes from a single-broker release.
//
//	magic "KRSTQRM" · version u8 · generation u64 · index u64 · term u64 · CRC-32C of all that u32
const (
	snapshotMagic     = "KRSTQRM\x01"
	snapshotHeaderLen = len(snapshotMagic) + 24 + 4
)

// snapshotHeader is the header that precedes the metadata image in a snapshot.
type snapshotHeader struct {
	generation  uint64 // see Recover
	index, term uint64 // of the last log entry that the snapshot covers
}

type snapshot struct {
	head  snapshotHeader
	image *metadata.Image
}

// Persist writes the image to Raft's sink.
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	_, err := sink.Write(s.head.encode())
	if err == nil {
		err = s.image.WriteSnapshot(sink)
	}
	if err != nil {
		_ = sink.Cancel() // the write's error is the one to report
		return err
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot. An image needs no release.
func (snapshot) Release() {}

func (h snapshotHeader) encode() []byte {
	b := append(make([]byte, 0, snapshotHeaderLen), snapshotMagic...)
	b = binary.BigEndian.AppendUint64(b, h.generation)
	b = binary.BigEndian.AppendUint64(b, h.index)
	b = binary.BigEndian.AppendUint64(b, h.term)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

// readSnapshot reads a snapshot's header, if it has one, and its metadata image.
func readSnapshot(r io.Reader) (snapshotHeader, *metadata.Image, error) {
	var head snapshotHeader
	b := make([]byte, snapshotHeaderLen)
	n, err := io.ReadFull(r, b)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		return head, nil, err
	}
	b = b[:n]
	if !bytes.HasPrefix(b, []byte(snapshotMagic)) {
		im, err := metadata.ReadSnapshot(io.MultiReader(bytes.NewReader(b), r))
		return head, im, err
	}
	if n < snapshotHeaderLen || !bytes.Equal((snapshotHeader{
		generation: binary.BigEndian.Uint64(b[8:]), index: binary.BigEndian.Uint64(b[16:]), term: binary.BigEndian.Uint64(b[24:]),
	}).encode(), b) {
		return head, nil, &metadata.CorruptError{Reason: fmt.Sprintf("the snapshot header (%d bytes) is truncated or "+
			"does not match its checksum", n)}
	}
	head.generation, head.index, head.term = binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:]), binary.BigEndian.Uint64(b[24:])
	im, err := metadata.ReadSnapshot(r)
	return head, im, err
}

// Raft takes snapshots by the number of entries, but one entry holds many commands. A restart
// replays them all, which costs about ten times as much as reading a snapshot of their result.
const (
	shutdownSnapshotCommands = 5000
	// shutdownSnapshotTimeout suffices for the largest image. It matters only if the disk hangs.
	shutdownSnapshotTimeout = 10 * time.Second
)

// snapshotAtShutdown takes a snapshot if the next startup would otherwise replay many commands.
func (m *stateMachine) snapshotAtShutdown(node *raft.Raft) error {
	if m.commands.Load() < shutdownSnapshotCommands {
		return nil
	}
	taken := make(chan error, 1)
	go func() { taken <- node.Snapshot().Error() }() // ends with Raft, unless the disk hangs
	select {
	case err := <-taken:
		return err
	case <-time.After(shutdownSnapshotTimeout):
		return errors.New("the metadata snapshot timed out: the disk is not responding")
	}
}
