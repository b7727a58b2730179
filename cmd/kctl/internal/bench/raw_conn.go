package bench

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/protocol/rawconn"
)

// leader is a broker, with the offset ranges of the benchmark topic's partitions that it leads.
type leader struct {
	addr    string
	topic   string
	topicID [16]byte
	ranges  []recordio.OffsetRange
}

// leadersOf groups offset ranges by the leader of their partition. ranges must not be empty.
func leadersOf(ctx context.Context, l *admin.Client, ranges []recordio.OffsetRange) (leaders []leader, _ error) {
	topic := ranges[0].Log.Topic
	cluster, err := l.Metadata(ctx, []string{topic})
	if err != nil {
		return nil, err
	}
	led := 0
	for _, b := range cluster.Brokers {
		own := slices.DeleteFunc(slices.Clone(ranges), func(s recordio.OffsetRange) bool { return s.Log.Leader != b.NodeID })
		led += len(own)
		if len(own) > 0 && len(cluster.Topics) == 1 {
			addr := net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
			leaders = append(leaders, leader{addr, topic, cluster.Topics[0].TopicID, own})
		}
	}
	if led < len(ranges) || len(leaders) == 0 {
		return nil, fmt.Errorf("topic %s: %w", topic, kerr.LeaderNotAvailable)
	}
	return leaders, nil
}

// rawConn is a direct connection to a broker, for --raw. It avoids a client library, which would
// encode each request anew and allocate each response. One goroutine may send while another
// receives.
type rawConn struct {
	conn     rawconn.Conn
	timeout  time.Duration
	versions []kmsg.ApiVersionsResponseApiKey
}

// withRawConn connects to a broker, authenticates with the credentials of the client l, and calls
// use. The connection is closed when ctx ends.
func withRawConn(ctx context.Context, l *admin.Client, addr string, use func(*rawConn) error) error {
	dial, _ := l.Kafka.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error))
	mechanisms, _ := l.Kafka.OptValue(kgo.SASL).([]sasl.Mechanism)
	id, _ := l.Kafka.OptValue(kgo.ClientID).(string)
	conn, err := dial(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	closeConn := func() { _ = conn.Close() } // every request that is measured has its response
	defer closeConn()
	defer context.AfterFunc(ctx, closeConn)()
	w := &rawConn{
		conn: rawconn.Conn{Conn: conn, ClientID: id, MaxResponseBytes: recordio.MaxDecompressedBatchBytes}, timeout: l.Timeout,
	}
	var offered kmsg.ApiVersionsResponse
	err = w.roundTrip(&kmsg.ApiVersionsRequest{}, &offered)
	w.versions = offered.ApiKeys
	if err == nil && len(mechanisms) > 0 {
		err = w.authenticate(ctx, addr, mechanisms[0])
	}
	if err == nil {
		err = use(w)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("broker %s: %w", addr, err)
	}
	return nil
}

func (w *rawConn) authenticate(ctx context.Context, addr string, mechanism sasl.Mechanism) error {
	var handshake kmsg.SASLHandshakeResponse
	if err := w.roundTrip(&kmsg.SASLHandshakeRequest{Mechanism: mechanism.Name()}, &handshake); err != nil {
		return err
	}
	if err := kerr.ErrorForCode(handshake.ErrorCode); err != nil {
		return err
	}
	session, clientMsg, err := mechanism.Authenticate(ctx, addr)
	for done := false; err == nil && (!done || len(clientMsg) > 0); {
		var resp kmsg.SASLAuthenticateResponse
		if err := w.roundTrip(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: clientMsg}, &resp); err != nil {
			return err
		}
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil || done {
			return err
		}
		done, clientMsg, err = session.Challenge(resp.SASLAuthBytes)
	}
	return err
}

// encode sets the request to the newest version that both kctl and the broker support, and returns
// the bytes to send.
func (w *rawConn) encode(q kmsg.Request) []byte {
	for _, v := range w.versions {
		if v.ApiKey == q.Key() {
			q.SetVersion(min(v.MaxVersion, q.MaxVersion()))
		}
	}
	return w.conn.AppendRequest(nil, q)
}

func (w *rawConn) send(request []byte) error {
	if err := w.conn.SetWriteDeadline(time.Now().Add(w.timeout)); err != nil {
		return err
	}
	_, err := w.conn.Write(request)
	return err
}

// receive reads the next response into a, which must have the version of its request. The byte
// slices in the response are valid until the next call.
func (w *rawConn) receive(a kmsg.Response) error {
	if err := w.conn.SetReadDeadline(time.Now().Add(w.timeout)); err != nil {
		return err
	}
	return w.conn.Receive(a)
}

func (w *rawConn) roundTrip(q kmsg.Request, a kmsg.Response) error {
	if err := w.send(w.encode(q)); err != nil {
		return err
	}
	a.SetVersion(q.GetVersion())
	return w.receive(a)
}
