package wire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/proto"
)

// Arbitrary bytes are either decoded as an internal request or response, or rejected. A decoded
// message survives a round trip.
func FuzzMessages(f *testing.F) {
	empty := []func() kmsg.Request{
		func() kmsg.Request { return ProposeRPC.request(new(PbPropose)) },
		func() kmsg.Request { return FormClusterRPC.request(new(PbForm)) },
		func() kmsg.Request { return JoinClusterRPC.request(new(PbJoin)) },
		func() kmsg.Request { return HeartbeatRPC.request(new(PbHeartbeat)) },
		func() kmsg.Request { return LogEndOffsetsRPC.request(new(PbLogEnds)) },
		func() kmsg.Request { return DescribeQuorumRPC.request(new(PbDescribeQuorum)) },
		func() kmsg.Request { return RemoveFromQuorumRPC.request(new(PbExpel)) },
		func() kmsg.Request { return LogChecksumRPC.request(new(PbTable)) },
	}
	f.Add(uint8(0), ProposeRPC.request(&PbPropose{Proposer: 1 << 60, First: 3, Term: 2, Commands: [][]byte{{1, 2}, {3}}}).AppendTo(nil))
	f.Add(uint8(1), FormClusterRPC.request(&PbForm{
		ClusterId: make([]byte, 16), Members: []*PbCandidate{{Node: 3, Addr: "h:1"}},
	}).AppendTo(nil))
	f.Add(uint8(3), HeartbeatRPC.request(&PbHeartbeat{Broker: 1, Incarnation: make([]byte, 16), Index: 9, Checksum: 1 << 63}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, which uint8, b []byte) {
		req := empty[int(which)%len(empty)]()
		resp := req.ResponseKind()
		for _, m := range []interface {
			kmsgMessage
			message() proto.Message
		}{req.(*request), resp.(*response)} {
			if m.ReadFrom(b) != nil {
				continue
			}
			again := proto.Clone(m.message())
			proto.Reset(again)
			if err := proto.Unmarshal(m.AppendTo(nil), again); err != nil || !proto.Equal(again, m.message()) {
				t.Fatalf("%T became %v, was %v: %v", again, again, m.message(), err)
			}
		}
	})
}

// kmsgMessage is what a request and a response have in common.
type kmsgMessage interface {
	ReadFrom([]byte) error
	AppendTo([]byte) []byte
}

func (f *frame) message() proto.Message { return f.body }
