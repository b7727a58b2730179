package transport

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// peerState tracks a broker's process. The process has exited if a connection to it broke and a new
// connection then fails with ECONNREFUSED, or if another process responds on its port. Neither a
// broken connection nor ECONNREFUSED is sufficient alone: networks fail, and a port may never have
// been open.
type peerState struct {
	incarnation uuid.UUID             // the incarnation that responded last
	level       metadata.ClusterLevel // the highest cluster level that the peer supports
	broken      bool                  // a connection to the broker broke, and none was made since
	reported    bool                  // the OnProcessExit callbacks were called
}

// exitProbeDelays is the backoff for redialling a broker whose connection broke, while it neither
// responds nor refuses the connection.
var exitProbeDelays = []time.Duration{0, 50 * time.Millisecond, 150 * time.Millisecond, 500 * time.Millisecond}

// OnProcessExit adds a callback that is called once for each process that has exited; see
// peerState. It runs on a goroutine of the transport and must not block.
func (l *Transport) OnProcessExit(f func(id metadata.BrokerID, incarnation uuid.UUID)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.onProcessExit = append(l.mu.onProcessExit, f)
}

// recordHandshake records a successful handshake.
func (l *Transport) recordHandshake(id metadata.BrokerID, incarnation uuid.UUID, level metadata.ClusterLevel) {
	if incarnation.IsZero() {
		return
	}
	l.mu.Lock()
	s := l.mu.peers[id]
	if s == nil {
		s = &peerState{}
		l.mu.peers[id] = s
	}
	old, reported := s.incarnation, s.reported
	*s = peerState{incarnation: incarnation, level: level}
	l.mu.Unlock()
	if old == incarnation || old.IsZero() {
		return
	}
	l.DisconnectIncarnation(metadata.Member{Broker: id, Incarnation: old})
	if !reported {
		l.notifyProcessExit(id, old)
	}
}

// recordBrokenConn records that a connection failed, and starts a probe.
func (l *Transport) recordBrokenConn(id metadata.BrokerID, incarnation uuid.UUID) {
	l.mu.Lock()
	s := l.mu.peers[id]
	first := s != nil && s.incarnation == incarnation && !s.broken && !l.mu.stopped
	if first {
		s.broken = true
	}
	l.mu.Unlock()
	if first {
		l.spawn(func() { l.probeForExit(id) })
	}
}

// probeForExit redials a broker whose connection broke, to find out whether its process has exited.
// Dial records the result. A process that is exiting may still accept the connection, so staysOpen
// then watches it for a while.
func (l *Transport) probeForExit(id metadata.BrokerID) {
	for _, delay := range exitProbeDelays {
		if !timeutil.Sleep(l.stop, delay) {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
		c, err := l.Dial(ctx, id, KafkaStream)
		cancel()
		if err == nil && l.staysOpen(c.(*monitoredConn)) || errors.As(err, new(*ConnRefusedError)) || errors.As(err, new(*IdentityError)) {
			return
		}
	}
}

// staysOpen watches the probe's connection until KeepConnected has had time to redial, and then
// closes it. If the peer closes it first, staysOpen records the break and returns false.
func (l *Transport) staysOpen(w *monitoredConn) bool {
	if !l.registerConn(w.Conn) {
		_ = w.Close()
		return true // the transport has stopped
	}
	defer l.unregisterConn(w.Conn)
	_ = w.SetReadDeadline(time.Now().Add(maxRedial))
	_, err := w.Conn.Read(make([]byte, 1))
	_ = w.Close() // the probe is over
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) || l.isStopped() {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.mu.peers[w.to]; s.incarnation == w.incarnation {
		s.broken = true
	}
	return false
}

// recordRefusedDial records that a broker's port refused a connection.
func (l *Transport) recordRefusedDial(id metadata.BrokerID) {
	l.mu.Lock()
	s := l.mu.peers[id]
	exited := s != nil && s.broken && !s.reported
	var incarnation uuid.UUID
	if exited {
		s.reported, incarnation = true, s.incarnation
	}
	l.mu.Unlock()
	if exited {
		l.notifyProcessExit(id, incarnation)
	}
}

func (l *Transport) notifyProcessExit(id metadata.BrokerID, incarnation uuid.UUID) {
	l.metrics.exited.Inc()
	l.o.Logger.Debug("a broker's process has ended", "broker", id, "incarnation", incarnation)
	l.mu.Lock()
	list := l.mu.onProcessExit[:len(l.mu.onProcessExit):len(l.mu.onProcessExit)]
	l.mu.Unlock()
	l.spawn(func() {
		for _, f := range list {
			f(id, incarnation)
		}
	})
}
