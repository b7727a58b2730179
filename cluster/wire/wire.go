// Package wire defines the calls that brokers send each other on the cluster port. Each one is an
// RPC with protobuf bodies in Kafka's framing, and has an API key that Apache Kafka will never
// use. They are served only on the cluster port, never to clients.
//
// To add a call, define its messages in a .proto file, and declare an RPC for it in the Go file
// that generates them.
package wire

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
)

//go:generate sh -c "protoc -I. --plugin=protoc-gen-go=$(go tool -modfile=../../internal/tools/go.mod -n protoc-gen-go) --go_out=. --go_opt=paths=source_relative wire.proto"

// ProposeRPC carries commands to the leader of the metadata log.
var ProposeRPC = RPC[PbPropose, PbProposed, *PbPropose, *PbProposed]{Key: 10100}

// FormClusterRPC asks a broker to promise to form a new cluster and no other. JoinClusterRPC asks
// to become a member of an existing cluster. Brokers that are not members may send both calls.
var (
	FormClusterRPC = RPC[PbForm, PbFormed, *PbForm, *PbFormed]{Key: 10120}
	JoinClusterRPC = RPC[PbJoin, PbJoined, *PbJoin, *PbJoined]{Key: 10121}
)

// message is a pointer to a generated message.
type message[M any] interface {
	*M
	proto.Message
}

// RPC is one internal call: request Q, response A.
type RPC[Q, A any, PQ message[Q], PA message[A]] struct{ Key int16 }

// Caller sends a request to a broker; *transport.Transport is one.
type Caller interface {
	Call(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error)
}

// AddrCaller sends a request to the process at an address; *transport.Transport is one.
type AddrCaller interface {
	CallAddr(ctx context.Context, addr string, req kmsg.Request) (kmsg.Response, error)
}

// Call sends the request to a broker and returns its response. Errors are those of the Caller.
func (m RPC[Q, A, PQ, PA]) Call(ctx context.Context, c Caller, to metadata.BrokerID, q *Q) (*A, error) {
	resp, err := c.Call(ctx, to, m.request(q))
	if err != nil {
		return nil, err
	}
	return m.decodeResponse(resp)
}

// CallAddr is Call for a process of which only the address is known.
func (m RPC[Q, A, PQ, PA]) CallAddr(ctx context.Context, c AddrCaller, addr string, q *Q) (*A, error) {
	resp, err := c.CallAddr(ctx, addr, m.request(q))
	if err != nil {
		return nil, err
	}
	return m.decodeResponse(resp)
}

// Handler returns the cluster port's handler for the method. serve must respond with Reply, either
// immediately or later.
func (m RPC[Q, A, PQ, PA]) Handler(serve func(*protocol.Call, *Q)) protocol.API {
	return protocol.NewCustomAPI(m.Key, 0, 0, func() *request { return m.request(new(Q)) }, func(c *protocol.Call, r *request) {
		q, ok := r.body.(PQ)
		if !ok {
			panic(fmt.Sprintf("wire: request %d holds a %T", m.Key, r.body))
		}
		serve(c, (*Q)(q))
	})
}

// Reply sends the response to a call.
func (m RPC[Q, A, PQ, PA]) Reply(c *protocol.Call, a *A) {
	c.Reply(&response{frame{protocol.KarstAPIKey(m.Key), PA(a)}})
}

func (m RPC[Q, A, PQ, PA]) request(q *Q) *request {
	return &request{frame{protocol.KarstAPIKey(m.Key), PQ(q)}, func() proto.Message { return PA(new(A)) }}
}

func (m RPC[Q, A, PQ, PA]) decodeResponse(resp kmsg.Response) (*A, error) {
	if r, ok := resp.(*response); ok {
		if a, ok := r.body.(PA); ok {
			return (*A)(a), nil
		}
	}
	return nil, fmt.Errorf("wire: the response to internal request %d has the unexpected type %T", m.Key, resp)
}

// frame implements the methods that kmsg.Request and kmsg.Response share, for a protobuf body.
type frame struct {
	protocol.KarstAPIKey
	body proto.Message
}

// AppendTo implements kmsg.Request and kmsg.Response.
func (f *frame) AppendTo(b []byte) []byte {
	out, err := proto.MarshalOptions{}.MarshalAppend(b, f.body)
	if err != nil {
		panic(fmt.Sprintf("wire: cannot encode %T: %v", f.body, err))
	}
	return out
}

// ReadFrom implements kmsg.Request and kmsg.Response.
func (f *frame) ReadFrom(b []byte) error { return proto.Unmarshal(b, f.body) }

type request struct {
	frame
	newResponse func() proto.Message
}

// ResponseKind implements kmsg.Request.
func (r *request) ResponseKind() kmsg.Response {
	return &response{frame{r.KarstAPIKey, r.newResponse()}}
}

type response struct{ frame }

// RequestKind implements kmsg.Response. It returns nil, because no caller needs it.
func (r *response) RequestKind() kmsg.Request { return nil }
