package soak

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// forceProduceRetry drops the response to a write to the notes topic, so that the producer sends it
// again. Faults rarely occur at that moment, and nothing else would test the brokers'
// deduplication.
func (w *world) forceProduceRetry() {
	w.retryUntil(invUsability, func() error {
		var missed atomic.Bool
		dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 2 * time.Second}, Config: w.tls()}
		return w.withOperatorSession(w.live, func(s *session, cl *kgo.Client) error { return s.writeRecords(cl, notes, 1) },
			kgo.DialTLSConfig(nil), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := dialer.DialContext(ctx, network, address)
				if err != nil {
					return nil, err
				}
				return responseDroppingConn{conn, &missed}, nil
			}))
	})
}

// responseDroppingConn closes when the response to its client's first Produce request arrives.
type responseDroppingConn struct {
	net.Conn
	missed *atomic.Bool
}

func (c responseDroppingConn) Write(request []byte) (int, error) {
	n, err := c.Conn.Write(request)
	if err == nil && kmsg.Key(binary.BigEndian.Uint16(request[4:])) == kmsg.Produce && !c.missed.Swap(true) {
		_ = c.SetReadDeadline(time.Now().Add(requestTimeout))
		_, _ = c.Read(make([]byte, 1024))
		_ = c.Close()
	}
	return n, err
}
