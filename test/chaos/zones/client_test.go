//go:build zones && linux

package zones

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"hash/crc32"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/rawconn"
	"github.com/karstlog/karst/test/internal/check"
)

// lookupInterval is how long a client waits before it looks up the current leader or coordinator.
const lookupInterval = 150 * time.Millisecond

// client sends one request at a time, and never waits for a timeout. While a response is
// outstanding, it asks the brokers in turn for the current leader or coordinator, and switches to a
// new one immediately. Its stalls therefore measure the cluster. The stalls of a client library
// mostly reflect the library's own timeouts, and TestClientsStallDuringZoneFaults measures those.
type client struct {
	calls, lookups connections
	turn, late     int
	responsible    map[destination]int
}

func (s *zonedCluster) newClient() *client {
	return &client{calls: s.connections(), lookups: s.connections(), responsible: map[destination]int{}}
}

func (c *client) close() {
	c.calls.close()
	c.lookups.close()
}

// destination is a partition, group or transactional id, for which one broker is responsible.
type destination interface {
	// lookUp asks a broker which broker is responsible. It returns less than 1 if that is unknown.
	lookUp(ctx context.Context, asked kmsg.Requestor) int
}

type partition check.Partition

func (p partition) lookUp(ctx context.Context, asked kmsg.Requestor) int {
	req := kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: &p.Topic}}}
	resp, err := req.RequestWith(ctx, asked)
	if err != nil || len(resp.Topics) == 0 {
		return 0
	}
	for _, found := range resp.Topics[0].Partitions {
		if found.Partition == p.Index {
			return int(found.Leader)
		}
	}
	return 0
}

// coordinatorKey is a group (type 0) or a transactional id (type 1).
type coordinatorKey struct {
	keyType int8
	key     string
}

func (k coordinatorKey) lookUp(ctx context.Context, asked kmsg.Requestor) int {
	req := kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: k.key, CoordinatorType: k.keyType}
	resp, err := req.RequestWith(ctx, asked)
	if err != nil || resp.ErrorCode != 0 {
		return 0
	}
	return int(resp.NodeID)
}

// lookUp asks the next broker, which is in another zone than the last. It extends its timeout if
// several in a row are late, because the machine is then busy, and repeated dialing would make that
// worse.
func (c *client) lookUp(ctx context.Context, about destination) int {
	ctx, cancel := context.WithTimeout(ctx, lookupInterval<<min(c.late/2, 4))
	defer cancel()
	c.turn++
	perZone := len(c.lookups) / 3
	id := about.lookUp(ctx, c.lookups[c.turn%3*perZone+c.turn/3%perZone])
	c.late++
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		c.late = 0
	}
	return id
}

// call repeats a request until it succeeds, or fails with an error that clients do not retry.
func (c *client) call(ctx context.Context, about destination, req kmsg.Request) (kmsg.Response, error) {
	for ctx.Err() == nil {
		if c.responsible[about] < 1 {
			c.responsible[about] = c.lookUp(ctx, about)
		}
		backoff := lookupInterval / 3
		if c.responsible[about] > 0 {
			resp, err := c.attempt(ctx, about, req)
			var kafkaErr *kerr.Error
			switch {
			case errors.Is(err, context.Canceled):
				continue
			case errors.Is(err, kerr.ConcurrentTransactions):
				backoff = 20 * time.Millisecond
			case err == nil, errors.As(err, &kafkaErr) && !kafkaErr.Retriable:
				return resp, err
			default:
				c.responsible[about] = 0
			}
		}
		timeutil.Sleep(ctx.Done(), backoff)
	}
	return nil, ctx.Err()
}

// attempt returns context.Canceled if it finds that another broker has become responsible.
func (c *client) attempt(ctx context.Context, about destination, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second) // request.timeout.ms
	asked, other := c.responsible[about], 0
	var looking sync.WaitGroup
	looking.Go(func() {
		for timeutil.Sleep(ctx.Done(), lookupInterval) {
			if id := c.lookUp(ctx, about); id > 0 && id != asked {
				other = id
				cancel()
			}
		}
	})
	resp, err := c.calls[asked-1].Request(ctx, req)
	cancel()
	looking.Wait()
	if err != nil {
		c.responsible[about] = other
		return nil, err
	}
	return resp, kerr.ErrorForCode(errorCode(resp))
}

func errorCode(resp kmsg.Response) int16 {
	switch r := resp.(type) {
	case *kmsg.ProduceResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.OffsetCommitResponse:
		return r.Topics[0].Partitions[0].ErrorCode
	case *kmsg.InitProducerIDResponse:
		return r.ErrorCode
	default:
		return r.(*kmsg.EndTxnResponse).ErrorCode
	}
}

// connections has one connection for each broker, in the order of their ids.
type connections []*connection

func (s *zonedCluster) connections() (all connections) {
	for _, name := range s.names {
		all = append(all, &connection{host: name, tls: s.tls})
	}
	return all
}

func (all connections) close() {
	for _, c := range all {
		c.close()
	}
}

// connection dials when it is needed, and again after an error.
type connection struct {
	host string
	tls  bool
	raw  *rawconn.Conn
}

// dial returns a connection that drops its unsent bytes when it is closed. Otherwise the kernel
// would deliver an abandoned offset commit when the cut heals, and so rewind the group.
func (c *connection) dial(ctx context.Context) (net.Conn, error) {
	d := &net.Dialer{Control: func(_, _ string, socket syscall.RawConn) (err error) {
		reached := socket.Control(func(fd uintptr) {
			err = syscall.SetsockoptLinger(int(fd), syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1})
		})
		return errors.Join(reached, err)
	}}
	if c.tls {
		config := &tls.Config{RootCAs: ca.Pool(), CurvePreferences: []tls.CurveID{tls.X25519}}
		return (&tls.Dialer{NetDialer: d, Config: config}).DialContext(ctx, "tcp", c.host+":9094")
	}
	return d.DialContext(ctx, "tcp", c.host+":9092")
}

func (c *connection) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if c.raw == nil {
		conn, err := c.dial(ctx)
		if err != nil {
			return nil, cmp.Or(ctx.Err(), err)
		}
		c.raw = &rawconn.Conn{Conn: conn, ClientID: "zones", MaxResponseBytes: 1 << 20}
	}
	raw, resp := c.raw, req.ResponseKind()
	stop := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Now()) })
	err := raw.Call(req, resp)
	if !stop() || err != nil {
		c.close()
		return nil, cmp.Or(ctx.Err(), err)
	}
	return resp, nil
}

func (c *connection) close() {
	if c.raw != nil {
		_ = c.raw.Close()
		c.raw = nil
	}
}

// producer is the state of an idempotent or transactional producer.
type producer struct {
	transactional *string
	id            int64
	epoch         int16
	sequence      int32
}

// request returns a Produce request for one batch, with acks=all.
func (p producer) request(to partition, zipped bool, records ...kmsg.Record) *kmsg.ProduceRequest {
	now := time.Now().UnixMilli()
	b := kmsg.RecordBatch{
		Magic: 2, PartitionLeaderEpoch: -1, FirstTimestamp: now, MaxTimestamp: now, ProducerID: p.id,
		ProducerEpoch: p.epoch, FirstSequence: p.sequence,
		NumRecords: int32(len(records)), LastOffsetDelta: int32(len(records) - 1),
	}
	for i, r := range records {
		r.OffsetDelta = int32(i)
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	if zipped {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		_, _ = w.Write(b.Records) // writing to a buffer cannot fail
		_ = w.Close()
		b.Attributes, b.Records = 1, packed.Bytes()
	}
	if p.transactional != nil {
		b.Attributes |= 0x10
	}
	unsealed := b.AppendTo(nil)
	b.Length, b.CRC = int32(len(unsealed)-12), int32(crc32.Checksum(unsealed[21:], crc32.MakeTable(crc32.Castagnoli)))
	return &kmsg.ProduceRequest{
		Version: 12, TransactionID: p.transactional, Acks: -1, TimeoutMillis: 30_000,
		Topics: []kmsg.ProduceRequestTopic{{
			Topic: to.Topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: to.Index, Records: b.AppendTo(nil)}},
		}},
	}
}
