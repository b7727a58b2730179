package metadata

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit/reuse"
)

func TestReusedSnapshotReaderLeaksNoState(t *testing.T) {
	reuse.CheckDecoder(t, func(t *rapid.T) []byte {
		topic := &PbSnapshotRecord_Topic{Topic: &PbTopic{Name: rapid.String().Draw(t, "name")}}
		body, err := proto.Marshal(&PbSnapshotRecord{Kind: topic})
		if err != nil {
			t.Fatal(err)
		}
		return reuse.MaybeCorrupt(t, append(binary.AppendUvarint(nil, uint64(len(body))), body...))
	}, func() func([]byte) (string, error) {
		s := snapshotReader{crc: crc32.NewIEEE()}
		return func(record []byte) (string, error) {
			s.r = bufio.NewReader(bytes.NewReader(record))
			rec, err := s.nextRecord()
			return rec.String(), err
		}
	})
}
