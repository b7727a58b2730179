package gossip

import (
	"bytes"
	"io"
	"net"
	"testing"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

type recorded struct {
	net.Conn
	bytes io.Reader
}

func (r recorded) Read(b []byte) (int, error) { return r.bytes.Read(b) }

func TestStreamsThatCouldExhaustMemoryAreRejected(t *testing.T) {
	exchange := func(nodes, state int) []byte {
		b := bytes.NewBuffer([]byte{labelMessage, 1, 'k', pushPullMessage})
		codec.NewEncoder(b, new(codec.MsgpackHandle)).MustEncode(map[string]any{
			"Nodes": nodes, "UserStateLen": state, "Join": true,
		})
		return append(b.Bytes(), "members"...)
	}
	for _, c := range []struct {
		name   string
		sent   []byte
		passes bool
	}{
		{"an exchange", exchange(maxMembers, 0), true},
		{"a ping", []byte{pingMessage, 1, 2}, true},
		{"a million members", exchange(1<<20, 0), false},
		{"user state", exchange(1, 20<<20), false},
		{"compressed", []byte{labelMessage, 1, 'k', compressedMessage, 1}, false},
	} {
		got, err := io.ReadAll(newValidatingConn(recorded{bytes: bytes.NewReader(c.sent)}, false))
		if c.passes && (err != nil || !bytes.Equal(got, c.sent)) || !c.passes && (err == nil || len(got) > 0) {
			t.Errorf("%s: %q, %v", c.name, got, err)
		}
	}
}

func TestCompressedAndOversizedPacketsAreDropped(t *testing.T) {
	for _, c := range []struct {
		name   string
		packet []byte
		passes bool
	}{
		{"two pings", []byte{compoundMessage, 2, 0, 1, 0, 1, pingMessage, pingMessage}, true},
		{"cut short", []byte{compoundMessage, 2, 0, 9, 0, 9, pingMessage}, true},
		{"too large", make([]byte, 60<<10), false},
		{"compressed", []byte{labelMessage, 1, 'k', checksumMessage, 0, 0, 0, 0, compressedMessage}, false},
		{"a compressed part", []byte{compoundMessage, 2, 0, 1, 0, 1, pingMessage, compressedMessage}, false},
	} {
		if isSafePacket(c.packet, false) != c.passes {
			t.Errorf("%s: want passes %v", c.name, c.passes)
		}
	}
}
