package records

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
)

// fetchVersion names topics by id, and every broker with a relay speaks it.
const fetchVersion = 13

// Direct fetches over connections of its own, into one buffer. A client allocates each response,
// and in a long search that costs as much as all the rest. It is for one goroutine.
type Direct struct {
	Dial     func(context.Context, metadata.BrokerID) (net.Conn, error)
	ClientID string

	conns  map[metadata.BrokerID]net.Conn
	buffer []byte
}

// Close closes the connections.
func (d *Direct) Close() {
	for _, conn := range d.conns {
		_ = conn.Close() // nothing waits to be written
	}
}

// fetch returns a response whose batches are valid until the next call.
func (d *Direct) fetch(ctx context.Context, from metadata.BrokerID, req *kmsg.FetchRequest) (kmsg.Response, error) {
	conn := d.conns[from]
	if conn == nil {
		var err error
		if conn, err = d.Dial(ctx, from); err != nil {
			return nil, err
		}
	}
	delete(d.conns, from)
	drop := func() { _ = conn.Close() } // nothing waits to be written
	unhook := context.AfterFunc(ctx, drop)
	resp, err := d.exchange(conn, req)
	if open := unhook(); open && err == nil {
		if d.conns == nil {
			d.conns = map[metadata.BrokerID]net.Conn{}
		}
		d.conns[from] = conn
		return resp, nil
	}
	drop()
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	return nil, fmt.Errorf("broker %d does not answer: %w", from, err)
}

func (d *Direct) exchange(conn net.Conn, req *kmsg.FetchRequest) (kmsg.Response, error) {
	req.Version = fetchVersion
	format := kmsg.NewRequestFormatter(kmsg.FormatterClientID(d.ClientID))
	if _, err := conn.Write(format.AppendRequest(nil, req, 0)); err != nil {
		return nil, err
	}
	var size uint32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if size > maxBatchBytes+fetchBytes {
		return nil, fmt.Errorf("a response of %d bytes is too large", size)
	}
	d.buffer = slices.Grow(d.buffer[:0], int(size))[:size]
	if _, err := io.ReadFull(conn, d.buffer); err != nil {
		return nil, err
	}
	frame := kbin.Reader{Src: d.buffer}
	frame.Int32() // the correlation id
	kmsg.SkipTags(&frame)
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(frame.Src)
}
