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

// forceProduceRetry lets a producer miss the answer to a note, so that it sends the note again. Faults
// rarely come at that moment, and without it nothing tempts a broker to store a record twice.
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

// responseDroppingConn closes when the answer to its client's first Produce request arrives.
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
