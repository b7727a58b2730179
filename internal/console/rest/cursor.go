package rest

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/uuid"
)

// cursor is a reader's position in a topic. Clients keep it for as long as they like, so its text
// format must stay parsable. The text is the base64url encoding of a version byte, the topic's id,
// the fields onlyListed and rotation as varints, three varints for each partition (number, offset
// and epoch), and a CRC-32 of all that. Without the CRC, a truncated cursor would reset partitions
// to their start.
type cursor struct {
	topic uuid.UUID
	// onlyListed makes the reader skip partitions for which the cursor has no position. Otherwise
	// it reads them from their start.
	onlyListed bool
	rotation   int32 // counts pages, to choose the partition that goes first
	positions  map[int32]readPosition
}

type readPosition struct {
	offset int64 // the next to read
	// epoch is the leader epoch of the batch before the offset, or -1. With the epoch, the leader
	// notices that an unclean election has replaced records that the client has read (KIP-595).
	epoch int32
}

const cursorVersion = 1

func (c cursor) String() string {
	b, only := append([]byte{cursorVersion}, c.topic[:]...), int64(0)
	if c.onlyListed {
		only = 1
	}
	b = binary.AppendVarint(binary.AppendVarint(b, only), int64(c.rotation))
	for _, p := range slices.Sorted(maps.Keys(c.positions)) {
		for _, n := range [...]int64{int64(p), c.positions[p].offset, int64(c.positions[p].epoch)} {
			b = binary.AppendVarint(b, n)
		}
	}
	return encodeWithChecksum(b)
}

func encodeWithChecksum(b []byte) string {
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

func parseCursor(text string) (cursor, error) {
	const head = 1 + len(uuid.UUID{})
	bad := invalid("invalid cursor %.40q; pass the complete cursor returned by a previous read", text)
	b, err := base64.RawURLEncoding.DecodeString(text)
	end := len(b) - crc32.Size
	if err != nil || end < head || b[0] != cursorVersion ||
		crc32.ChecksumIEEE(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return cursor{}, bad
	}
	c, ok := cursor{topic: uuid.UUID(b[1:head]), positions: map[int32]readPosition{}}, true
	b = b[head:end]
	next := func(least, most int64) int64 {
		n, size := binary.Varint(b)
		ok = ok && size > 0 && least <= n && n <= most
		b = b[max(0, size):]
		return n
	}
	c.onlyListed, c.rotation = next(0, 1) == 1, int32(next(0, math.MaxInt32))
	for ok && len(b) > 0 {
		p := int32(next(0, math.MaxInt32))
		c.positions[p] = readPosition{next(0, math.MaxInt64), int32(next(-1, math.MaxInt32))}
	}
	if !ok {
		return cursor{}, bad
	}
	return c, nil
}

func cursorOf(t *metadata.Topic, text string) (cursor, error) {
	c, err := parseCursor(text)
	if err == nil && c.topic != t.ID {
		err = operr.WithMessage(kerr.InconsistentTopicID,
			"the cursor belongs to another topic, or "+t.Name+" was deleted and recreated")
	}
	return c, err
}
