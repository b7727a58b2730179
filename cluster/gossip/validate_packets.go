package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
)

// Without a key, memberlist decodes whatever anybody sends: it would allocate a million members
// because a header declares them, or decompress 40 MiB. No release of Karst compresses messages, or
// sends user messages or user state. So such input is rejected before memberlist sees it.

// The message types of memberlist, which are the first byte of each message.
const (
	pingMessage       = 0
	ackMessage        = 2
	pushPullMessage   = 6
	compoundMessage   = 7
	compressedMessage = 9
	encryptedMessage  = 10
	checksumMessage   = 12
	errorMessage      = 13
	labelMessage      = 244
)

const (
	// maxPacketBytes is larger than memberlist's limit of 1,400 bytes plus a label and encryption.
	maxPacketBytes = 2 << 10
	// maxStreamBytes is enough for maxMembers members with the largest metadata.
	maxStreamBytes = maxMembers << 10
	// maxHeaderBytes is enough for the label, the message type and the header of a state exchange.
	maxHeaderBytes = 512
)

var errStream = errors.New("the gossip stream has an invalid header; the peer may not be a Karst broker")

// isSafePacket reports whether a packet is safe to pass to memberlist: it is small, and cannot
// expand by decompression.
func isSafePacket(b []byte, encrypted bool) bool {
	if len(b) > maxPacketBytes {
		return false
	}
	b, _, err := memberlist.RemoveLabelHeaderFromPacket(b)
	if len(b) >= 5 && b[0] == checksumMessage {
		b = b[5:]
	}
	return err == nil && (encrypted || !isCompressed(b))
}

// isCompressed reports whether a message, or a part of it, is compressed. A compound message is a
// count, the length of each part, and the parts.
func isCompressed(b []byte) bool {
	if len(b) < 2 || b[0] != compoundMessage {
		return len(b) > 0 && b[0] == compressedMessage
	}
	count := int(b[1])
	if len(b) < 2+2*count {
		return false
	}
	lengths, parts := b[2:], b[2+2*count:]
	for i := range count {
		n := min(int(binary.BigEndian.Uint16(lengths[2*i:])), len(parts))
		if isCompressed(parts[:n]) {
			return true
		}
		parts = parts[n:]
	}
	return false
}

// validatingConn is a gossip connection that validates its header at the first read, and ends after
// maxStreamBytes.
type validatingConn struct {
	net.Conn
	encrypted bool
	checked   io.Reader // nil before the first read
}

func newValidatingConn(nc net.Conn, encrypted bool) net.Conn {
	return &validatingConn{Conn: nc, encrypted: encrypted}
}

func (s *validatingConn) Read(b []byte) (int, error) {
	if s.checked == nil {
		var head bytes.Buffer
		if !s.encrypted {
			s.checked = &head // empty if the check fails
			if err := checkStreamHeader(io.TeeReader(io.LimitReader(s.Conn, maxHeaderBytes), &head)); err != nil {
				head.Reset()
				return 0, err
			}
		}
		s.checked = io.MultiReader(&head, io.LimitReader(s.Conn, maxStreamBytes))
	}
	return s.checked.Read(b)
}

// checkStreamHeader reads a stream up to the end of its header, and returns an error if no broker
// would send that header.
func checkStreamHeader(r io.Reader) error {
	var kind [1]byte
	if _, err := io.ReadFull(r, kind[:]); err != nil {
		return err
	}
	switch kind[0] {
	case labelMessage:
		if _, err := io.ReadFull(r, kind[:]); err != nil {
			return err
		}
		if _, err := io.CopyN(io.Discard, r, int64(kind[0])); err != nil {
			return err
		}
		return checkStreamHeader(r)
	case pingMessage, ackMessage, errorMessage, encryptedMessage: // memberlist reports an unexpected encryption itself
		return nil
	case pushPullMessage:
		var header struct{ Nodes, UserStateLen int }
		if err := codec.NewDecoder(r, new(codec.MsgpackHandle)).Decode(&header); err != nil {
			return err
		}
		// Twice maxMembers, because dead members are listed for a while.
		if header.Nodes <= 2*maxMembers && header.UserStateLen == 0 {
			return nil
		}
	}
	return errStream
}
