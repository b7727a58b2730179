package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"

	"github.com/hashicorp/memberlist"

	"github.com/karstlog/karst/internal/util/uuid"
)

// NoBroker is the broker id of a process that has not been assigned an id yet.
const NoBroker int32 = -1

// MemberMeta is the metadata that a process gossips. It must fit into 512 bytes; everything else
// goes over the cluster port.
type MemberMeta struct {
	ClusterID   uuid.UUID // zero: the process belongs to no cluster yet
	Broker      int32     // NoBroker: none was configured or assigned yet
	Incarnation uuid.UUID // this run of the process; zero before the broker registers
	Directory   uuid.UUID // the data directory's id, which orders the founding members
	ClusterAddr string    // HOST:PORT where brokers connect
	// Expect is the broker's --bootstrap-expect, or 0 if it does not want to form a cluster.
	Expect  int32
	Leaving bool // a graceful shutdown has begun
}

// MemberState is a member's liveness according to gossip.
type MemberState int8

// The states of a gossip member.
const (
	MemberAlive MemberState = iota + 1
	MemberDead              // direct and indirect probes failed
	MemberLeft              // it announced its departure
)

// String names the state as kctl prints it.
func (s MemberState) String() string { return [...]string{"", "alive", "dead", "left"}[s] }

// Member is another process in the gossip pool.
type Member struct {
	Name string // a random name that is unique to the member's process
	Addr string // HOST:PORT of the member's gossip port
	MemberMeta
}

const (
	metaVersion   = 1
	metaFixed     = 1 + 16 + 4 + 16 + 16 + 4 + 1
	flagLeaving   = 1
	maxAddrLength = 253 + 1 + 5 // a DNS name and a port
)

var errMeta = errors.New("the peer sent gossip metadata that is malformed or has an unsupported format")

func (m MemberMeta) check() error {
	if n := len(m.encode()); n > memberlist.MetaMaxSize || len(m.ClusterAddr) > maxAddrLength {
		return fmt.Errorf("cluster address %q is too long for gossip: %d bytes, but the maximum is %d",
			m.ClusterAddr, len(m.ClusterAddr), maxAddrLength)
	}
	return nil
}

func (m MemberMeta) encode() []byte {
	b := make([]byte, 0, metaFixed+len(m.ClusterAddr))
	b = append(b, metaVersion)
	b = append(b, m.ClusterID[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(m.Broker))
	b = append(b, m.Incarnation[:]...)
	b = append(b, m.Directory[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(m.Expect))
	flags := byte(0)
	if m.Leaving {
		flags |= flagLeaving
	}
	b = append(b, flags)
	return append(b, m.ClusterAddr...)
}

func decodeMeta(b []byte) (MemberMeta, error) {
	if len(b) < metaFixed || b[0] != metaVersion || len(b)-metaFixed > maxAddrLength {
		return MemberMeta{}, errMeta
	}
	b = b[1:]
	var m MemberMeta
	b = b[copy(m.ClusterID[:], b):]
	m.Broker, b = int32(binary.BigEndian.Uint32(b)), b[4:]
	b = b[copy(m.Incarnation[:], b):]
	b = b[copy(m.Directory[:], b):]
	m.Expect, b = int32(binary.BigEndian.Uint32(b)), b[4:]
	m.Leaving = b[0]&flagLeaving != 0
	m.ClusterAddr = string(b[1:])
	if m.Broker < NoBroker || m.Expect < 0 {
		return MemberMeta{}, errMeta
	}
	return m, nil
}

// describeBroker describes a process for messages: "broker 3 at 10.0.0.7:9093".
func (m MemberMeta) describeBroker() string {
	if m.Broker == NoBroker {
		return "a new broker at " + m.ClusterAddr
	}
	return "broker " + strconv.Itoa(int(m.Broker)) + " at " + m.ClusterAddr
}
