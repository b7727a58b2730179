package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// BrokerIdentity identifies a broker process in the handshake.
type BrokerIdentity struct {
	ClusterID   uuid.UUID             // zero: not known yet
	Broker      metadata.BrokerID     // valid only if Incarnation is not zero
	Incarnation uuid.UUID             // this run of the process; zero: not known yet
	Generation  uint64                // raised by each recovery from a lost quorum; 0: not known yet
	Level       metadata.ClusterLevel // the highest cluster level that the process supports
}

// In the handshake, the dialer sends the stream's kind byte and its handshake message. The acceptor
// responds with its own message, which also accepts or rejects the stream. Each message has a u16
// length prefix, so that a later release can append fields:
//
//	version u8 · cluster id 16 · broker i32 · incarnation 16 · generation u64 · rejected u8 · length u16 and reason · level u16
//
// A message without the level is still decoded, so that checkLevel can explain why the peer is
// rejected.
const (
	handshakeVersion    = 1
	handshakeFixedBytes = 1 + 16 + 4 + 16 + 8 + 1 + 2
	levelBytes          = 2
	maxHandshakeBytes   = 4 << 10
	maxReason           = 1 << 10
)

// handshakeMessage is one side's message in the handshake. Only the acceptor sets rejected and
// reason.
type handshakeMessage struct {
	identity BrokerIdentity
	rejected bool
	reason   string
}

func (g handshakeMessage) append(b []byte) []byte {
	reason := g.reason[:min(len(g.reason), maxReason)]
	b = binary.BigEndian.AppendUint16(b, uint16(handshakeFixedBytes+len(reason)+levelBytes))
	b = append(b, handshakeVersion)
	b = append(b, g.identity.ClusterID[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(g.identity.Broker))
	b = append(b, g.identity.Incarnation[:]...)
	b = binary.BigEndian.AppendUint64(b, g.identity.Generation)
	rejected := byte(0)
	if g.rejected {
		rejected = 1
	}
	b = append(b, rejected)
	b = binary.BigEndian.AppendUint16(b, uint16(len(reason)))
	b = append(b, reason...)
	return binary.BigEndian.AppendUint16(b, uint16(g.identity.Level))
}

// decodeHandshake decodes a handshake message without its length prefix.
func decodeHandshake(b []byte) (handshakeMessage, error) {
	if len(b) < handshakeFixedBytes {
		return handshakeMessage{}, fmt.Errorf("the peer's handshake message is too short: %d bytes", len(b))
	}
	if b[0] == 0 {
		return handshakeMessage{}, errors.New("the peer's handshake message has an invalid version: 0")
	}
	var g handshakeMessage
	copy(g.identity.ClusterID[:], b[1:])
	g.identity.Broker = metadata.BrokerID(int32(binary.BigEndian.Uint32(b[17:])))
	copy(g.identity.Incarnation[:], b[21:])
	g.identity.Generation = binary.BigEndian.Uint64(b[37:])
	g.rejected = b[45] != 0
	n := int(binary.BigEndian.Uint16(b[46:]))
	if n > maxReason || n > len(b)-handshakeFixedBytes {
		return handshakeMessage{}, fmt.Errorf("the peer's handshake message is malformed: invalid length %d for the "+
			"rejection reason in a message of %d bytes", n, len(b))
	}
	g.reason = string(b[handshakeFixedBytes : handshakeFixedBytes+n])
	if rest := b[handshakeFixedBytes+n:]; len(rest) >= levelBytes {
		g.identity.Level = metadata.ClusterLevel(binary.BigEndian.Uint16(rest))
	}
	return g, nil
}

// readHandshake reads exactly one handshake message, and leaves the bytes after it on the
// connection.
func readHandshake(r io.Reader) (handshakeMessage, error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return handshakeMessage{}, err
	}
	n := int(binary.BigEndian.Uint16(size[:]))
	if n > maxHandshakeBytes {
		return handshakeMessage{}, fmt.Errorf("the peer's handshake message is too long: %d bytes", n)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return handshakeMessage{}, err
	}
	return decodeHandshake(b)
}

// acceptHandshake performs the acceptor's side of the handshake.
func (l *Transport) acceptHandshake(c net.Conn) (net.Conn, BrokerIdentity, byte, error) {
	if err := c.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return nil, BrokerIdentity{}, 0, err
	}
	c, kind, err := l.readStreamKind(c)
	if err != nil {
		return nil, BrokerIdentity{}, 0, err
	}
	if l.kinds[kind] == nil {
		return nil, BrokerIdentity{}, 0, fmt.Errorf("unsupported connection type %q on the cluster port", kind)
	}
	g, err := readHandshake(c)
	if err != nil {
		return nil, BrokerIdentity{}, 0, err
	}
	own := l.ownIdentity()
	rejected := l.checkCompatible(own, g.identity, kind)
	reply := handshakeMessage{identity: own, rejected: rejected != nil}
	if rejected != nil {
		reply.reason = rejected.Error()
	}
	if _, err := c.Write(reply.append(nil)); err != nil {
		return nil, BrokerIdentity{}, 0, errors.Join(rejected, err)
	}
	if rejected != nil {
		return nil, BrokerIdentity{}, 0, rejected
	}
	if err := c.SetDeadline(time.Time{}); err != nil {
		return nil, BrokerIdentity{}, 0, err
	}
	return c, g.identity, kind, l.trackTLSConn(c)
}

// dialHandshake performs the dialer's side of the handshake. The caller enforces the timeout.
func (l *Transport) dialHandshake(c net.Conn, kind byte) (BrokerIdentity, error) {
	own := l.ownIdentity()
	if _, err := c.Write(handshakeMessage{identity: own}.append([]byte{kind})); err != nil {
		return BrokerIdentity{}, err
	}
	g, err := readHandshake(c)
	if err != nil {
		return BrokerIdentity{}, err
	}
	// Run the local check even if the peer has rejected the stream, because the check may find that
	// this process must stop.
	if err := l.checkCompatible(own, g.identity, kind); err != nil {
		return g.identity, err
	}
	if g.rejected {
		return g.identity, &IdentityError{Want: own, Have: g.identity, Reason: "the peer rejected this broker: " + g.reason}
	}
	return g.identity, nil
}

// checkCompatible returns an error if the two brokers are incompatible.
func (l *Transport) checkCompatible(own, peer BrokerIdentity, kind byte) error {
	if kind == JoinStream {
		return l.checkLevel(own, peer)
	}
	if !own.ClusterID.IsZero() && !peer.ClusterID.IsZero() && own.ClusterID != peer.ClusterID {
		return &IdentityError{Want: own, Have: peer, Reason: fmt.Sprintf(
			"the two brokers belong to different clusters, %s and %s; make sure that each broker's --join lists only "+
				"its own cluster. To move a broker to the other cluster, start it with a different --data directory",
			own.ClusterID, peer.ClusterID)}
	}
	known := !own.Incarnation.IsZero() && !peer.Incarnation.IsZero()
	if known && own.Broker == peer.Broker && own.Incarnation != peer.Incarnation {
		return &IdentityError{Want: own, Have: peer, Reason: fmt.Sprintf(
			"two processes are running as broker %d; stop one of them, or start it with a different --id and --data "+
				"directory", own.Broker)}
	}
	if err := l.checkLevel(own, peer); err != nil {
		return err
	}
	if l.o.Check != nil {
		return l.o.Check(peer, kind)
	}
	return nil
}
