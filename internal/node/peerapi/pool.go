package peerapi

import (
	"context"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// maxIdle is how many unused connections a ConnPool keeps to one broker.
const maxIdle = 64

// ConnPool gives each call to another broker a connection of its own. It is for calls that wait for
// replication, which would delay the heartbeats on the shared connection. The connections are
// closed together with the transport.
type ConnPool struct {
	Link *transport.Transport // nil on a standalone broker

	mu   sync.Mutex
	idle map[metadata.BrokerID][]*transport.Client
}

// Call implements wire.Caller.
func (p *ConnPool) Call(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	c := p.takeIdleClient(to)
	if c == nil {
		if p.Link == nil {
			return nil, fmt.Errorf("broker %d is unreachable from a standalone broker", to)
		}
		c = p.Link.Client(to)
	}
	resp, err := c.Call(ctx, req)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && len(p.idle[to]) < maxIdle {
		p.idle[to] = append(p.idle[to], c)
		return resp, nil
	}
	_ = c.Close()
	if err != nil { // the other idle connections have probably broken too
		for _, other := range p.idle[to] {
			_ = other.Close()
		}
		delete(p.idle, to)
	}
	return resp, err
}

func (p *ConnPool) takeIdleClient(to metadata.BrokerID) (c *transport.Client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.idle == nil {
		p.idle = map[metadata.BrokerID][]*transport.Client{}
	}
	if n := len(p.idle[to]); n > 0 {
		c, p.idle[to] = p.idle[to][n-1], p.idle[to][:n-1]
	}
	return c
}

// Peer returns a sender of requests to one broker.
func (p *ConnPool) Peer(id metadata.BrokerID) kctlmsg.Requester { return peer{p, id} }
