package records

import (
	"cmp"
	"context"
	"fmt"
	"net"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/rawconn"
)

// DirectFetcher sends fetches over its own connections, and reads all responses into one buffer. A
// client library allocates each response, and in a long search that costs as much time as all other
// work. A DirectFetcher is not safe for concurrent use.
type DirectFetcher struct {
	Dial     func(context.Context, metadata.BrokerID) (net.Conn, error)
	ClientID string

	conns  map[metadata.BrokerID]net.Conn
	framer rawconn.Conn // shared by all connections, so that they use one buffer
}

// Close closes the connections.
func (d *DirectFetcher) Close() {
	for _, conn := range d.conns {
		_ = conn.Close() // nothing waits to be written
	}
}

// send returns a response whose batches are valid until the next call.
func (d *DirectFetcher) send(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	conn, open := d.conns[to]
	if !open {
		var err error
		if conn, err = d.Dial(ctx, to); err != nil {
			return nil, err
		}
	}
	delete(d.conns, to)
	drop := func() { _ = conn.Close() } // nothing waits to be written
	stopWatching := context.AfterFunc(ctx, drop)
	d.framer.Conn, d.framer.ClientID, d.framer.MaxResponseBytes = conn, d.ClientID, maxBatchBytes+fetchBytes
	resp := req.ResponseKind()
	err := d.framer.Call(req, resp)
	open = stopWatching()
	if open && err == nil {
		if d.conns == nil {
			d.conns = map[metadata.BrokerID]net.Conn{}
		}
		d.conns[to] = conn
		return resp, nil
	}
	drop()
	return nil, fmt.Errorf("broker %d did not respond: %w", to, cmp.Or(ctx.Err(), err))
}
