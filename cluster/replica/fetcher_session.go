package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/protocol"
)

// session is one connection of a fetcher to the leading broker. Each response triggers the next
// request. While that request waits at the leader for records, a second request may carry urgent
// updates: a newly followed partition, or a log that was synced.
type session struct {
	f        *fetcher
	conn     net.Conn
	frames   frameReader
	answer   protocol.FollowerAnswer
	lost     bool                 // the leader lost the session, and no fetch has succeeded since
	building []*followedPartition // partitions of the request being built; guarded by send
	received uint64               // responses so far; they come in the order of the requests

	send struct {
		sync.Mutex // held while the request is written: requests must not overtake each other
		waiting    int
		sent       uint64 // requests so far; its low bits are the correlation id
		id, epoch  int32  // of the fetch session; id is 0 until the leader assigns one
		req        protocol.FetchRequest
		parts      []protocol.FetchPartition
		buf        []byte
	}
}

// dialTimeout bounds one attempt to connect.
const dialTimeout = 5 * time.Second

// maxInFlight bounds the requests that await a response.
const maxInFlight = 2

// maxRequestPartitions is how many partitions one request names at most. Further ones wait for the
// next request.
const maxRequestPartitions = 20_000

// runSession connects to the leader and fetches until the connection breaks or ctx ends. It returns
// nil if it ended because no partition is left to follow.
func (f *fetcher) runSession(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dialing, dialed := context.WithTimeout(ctx, min(f.all.settings.Timeout, dialTimeout))
	conn, err := f.all.dial(dialing, f.source)
	dialed()
	if err != nil {
		return err
	}
	f.markAllDirty()
	s := &session{f: f, conn: conn, frames: frameReader{conn: conn}}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	defer conn.Close()
	var g sync.WaitGroup
	defer g.Wait()
	defer cancel()
	g.Go(func() { s.sendUpdates(ctx) })
	for {
		if err := s.sendFetch(); err != nil {
			return s.errorUnlessIdle(err)
		}
		if err := s.receive(); err != nil {
			return s.errorUnlessIdle(err)
		}
	}
}

// errorUnlessIdle returns err, or nil if no partition is left to follow.
func (s *session) errorUnlessIdle(err error) error {
	if s.f.idle() {
		return nil
	}
	return err
}

// markAllDirty includes all partitions that are not delayed in the first request.
func (f *fetcher) markAllDirty() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.forgotten = nil
	for _, d := range f.mu.parts {
		d.synced, d.firstRequest = -1, 0
		if d.until.IsZero() {
			f.markDirtyLocked(d)
		}
	}
}

// sendUpdates sends additional requests between responses, when partitions become dirty.
func (s *session) sendUpdates(ctx context.Context) {
	t := time.NewTimer(time.Hour)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.f.wake:
		case <-t.C:
		}
		if s.f.idle() {
			s.conn.Close()
			return
		}
		if next := s.f.resumeDuePartitions(time.Now()); next > 0 {
			t.Reset(next)
		}
		if err := s.sendFetch(); err != nil {
			s.conn.Close()
			return
		}
	}
}

// sendFetch sends a fetch if none is in flight. If one is in flight, it sends a second only if
// there are updates.
func (s *session) sendFetch() error {
	s.send.Lock()
	defer s.send.Unlock()
	switch o := &s.send; {
	case o.waiting == 0:
		s.f.resumeDuePartitions(time.Now())
	case o.waiting >= maxInFlight || o.id == 0:
		return nil
	}
	named := s.buildRequest()
	if !named && s.send.waiting > 0 {
		return nil
	}
	s.send.sent++
	s.send.buf = protocol.AppendFollowerFetch(s.send.buf[:0], int32(s.send.sent), &s.send.req)
	s.send.waiting++
	s.send.epoch++
	if err := s.conn.SetWriteDeadline(time.Now().Add(s.f.all.settings.Timeout)); err != nil {
		return err
	}
	_, err := s.conn.Write(s.send.buf)
	return err
}

// buildRequest builds the next request from the dirty and forgotten partitions, and reports whether
// there were any.
func (s *session) buildRequest() bool {
	f, o, settings := s.f, &s.send, &s.f.all.settings
	f.mu.Lock()
	n := min(len(f.mu.dirty), maxRequestPartitions)
	s.building = append(s.building[:0], f.mu.dirty[:n]...)
	rest := copy(f.mu.dirty, f.mu.dirty[n:])
	clear(f.mu.dirty[rest:])
	f.mu.dirty = f.mu.dirty[:rest]
	for _, d := range s.building {
		d.listed = false
	}
	forgotten := f.mu.forgotten
	f.mu.forgotten = nil
	f.mu.Unlock()
	for _, d := range s.building {
		s.prepareFirstFetch(d)
	}
	env := f.all.set.env
	o.req = protocol.FetchRequest{
		ReplicaID: int32(env.self), ReplicaEpoch: BrokerEpoch(env.incarnation()), MaxWait: settings.MaxWait,
		MinBytes: settings.MinBytes, MaxBytes: settings.MaxResponseBytes, SessionID: o.id, SessionEpoch: o.epoch,
		Topics: o.req.Topics[:0], Forgotten: o.req.Forgotten[:0],
	}
	if o.id == 0 {
		o.req.MaxWait = 0 // get the session id at once, so that updates can follow
	}
	s.addPartitions()
	for _, k := range forgotten {
		o.req.Forgotten = append(o.req.Forgotten, protocol.ForgottenTopic{ID: k.topic, Partitions: []int32{k.index}})
	}
	return len(o.req.Topics) > 0 || len(forgotten) > 0
}

// prepareFirstFetch prepares a partition's log for its first fetch with Follower.Begin. If that
// fails, the partition is retried later.
func (s *session) prepareFirstFetch(d *followedPartition) {
	for !d.begun.Load() {
		a := d.p.actionBeforeFirstFetch(d.machine)
		if err := s.applyAction(d, a, nil); err != nil {
			s.handleWriteError(d, err)
			return
		}
		d.begun.Store(a.Kind == partition.Ignore)
	}
	if a := d.p.archivedRange(); a.Tiered && d.p.env.remote != nil && !d.restarted.Load() && a.Skips(d.p.logState()) {
		d.restartAtArchive(false, d.p.log.Start())
	}
}

// addPartitions adds the partitions in s.building to the fetch request.
func (s *session) addPartitions() {
	o := &s.send
	o.parts = o.parts[:0]
	s.f.mu.Lock()
	defer s.f.mu.Unlock()
	for _, d := range s.building {
		if d.gone || !d.begun.Load() || d.restarting.Load() {
			continue
		}
		d.lastRequest = d.machine.NextFetch(d.p.logState())
		d.firstRequest = cmp.Or(d.firstRequest, o.sent+1)
		synced := d.p.log.SyncedEnd()
		d.synced, d.start = synced, d.p.durableLogStart()
		if n := len(o.req.Topics); n == 0 || o.req.Topics[n-1].ID != d.key.topic {
			o.req.Topics = append(o.req.Topics, protocol.FetchTopic{ID: d.key.topic})
		}
		o.parts = append(o.parts, protocol.FetchPartition{
			Index: d.key.index, CurrentEpoch: int32(d.lastRequest.Epoch), Offset: d.lastRequest.From, LastFetchedEpoch: int32(d.lastRequest.LastEpoch),
			LogStart: d.start, MaxBytes: s.f.all.settings.MaxBytes, SyncedEnd: synced,
			HighWatermark: d.p.log.HighWatermark(),
		})
		t := &o.req.Topics[len(o.req.Topics)-1]
		t.Partitions = o.parts[len(o.parts)-len(t.Partitions)-1:]
	}
	at := 0 // append may have reallocated the slices above
	for i := range o.req.Topics {
		n := len(o.req.Topics[i].Partitions)
		o.req.Topics[i].Partitions = o.parts[at : at+n]
		at += n
	}
}

// receive reads and applies one response.
func (s *session) receive() error {
	if err := s.conn.SetReadDeadline(time.Now().Add(s.f.all.settings.MaxWait + s.f.all.settings.Timeout)); err != nil {
		return err
	}
	frame, err := s.frames.next()
	if err != nil {
		return err
	}
	s.received++
	if _, err := s.answer.Decode(frame); err != nil {
		return fmt.Errorf("error in the leader's answer to a fetch: %w", err)
	}
	if code := s.answer.ErrorCode; code != 0 {
		return s.handleSessionError(kerr.ErrorForCode(code))
	}
	s.lost = false
	s.send.Lock()
	s.send.waiting--
	s.send.id = s.answer.SessionID
	s.send.Unlock()
	env := s.f.all.set.env
	s.f.answered.Store(int64(env.mono().Sub(env.began)))
	s.f.writing.Store(true)
	defer s.f.writing.Store(false)
	for i := range s.answer.Partitions {
		s.handlePartition(&s.answer.Partitions[i])
	}
	return nil
}

// handleSessionError handles an error code for the whole response. If the leader has lost the
// session, it begins a new one on the same connection. If that fails too, it returns an error so
// that the fetcher backs off.
func (s *session) handleSessionError(err error) error {
	if !errors.Is(err, kerr.FetchSessionIDNotFound) && !errors.Is(err, kerr.InvalidFetchSessionEpoch) {
		return fmt.Errorf("error in the leader's answer to a fetch: %w", err)
	}
	s.send.Lock()
	defer s.send.Unlock()
	s.send.waiting--
	if s.send.id != 0 { // otherwise the session was already reset after an earlier response
		s.send.id, s.send.epoch = 0, 0
		s.f.markAllDirty()
	} else if s.lost && s.send.waiting == 0 && s.send.epoch > 0 {
		return fmt.Errorf("error in the leader's answer to a fetch that begins a session: %w", err)
	}
	s.lost = true
	return nil
}

// frameReader splits a stream into responses. A frame is valid until the next call.
type frameReader struct {
	conn  net.Conn
	buf   []byte
	r, w  int
	small int // consecutive frames of at most keptFrameBuffer bytes
}

const (
	firstFrameBuffer = 16 << 10
	largestFrame     = 1 << 30
	keptFrameBuffer  = 256 << 10 // a larger buffer is released after smallFrames small frames
	smallFrames      = 200
)

func (f *frameReader) next() ([]byte, error) {
	if f.r == f.w {
		f.r, f.w = 0, 0
		if len(f.buf) > keptFrameBuffer && f.small > smallFrames {
			f.buf = nil
		}
	}
	if err := f.fillBuffer(4); err != nil {
		return nil, err
	}
	n := int(int32(binary.BigEndian.Uint32(f.buf[f.r:])))
	if n < 4 || n > largestFrame {
		return nil, fmt.Errorf("fetch response has an invalid size of %d bytes", n)
	}
	if err := f.fillBuffer(4 + n); err != nil {
		return nil, err
	}
	f.small++
	if n > keptFrameBuffer {
		f.small = 0
	}
	p := f.buf[f.r+4 : f.r+4+n]
	f.r += 4 + n
	return p, nil
}

// fillBuffer reads from the connection until the buffer holds n unread bytes.
func (f *frameReader) fillBuffer(n int) error {
	if f.r+n > len(f.buf) {
		to := f.buf
		if n > len(f.buf) {
			to = make([]byte, max(n, firstFrameBuffer))
		}
		f.w = copy(to, f.buf[f.r:f.w])
		f.buf, f.r = to, 0
	}
	for f.w-f.r < n {
		got, err := f.conn.Read(f.buf[f.w:])
		if got == 0 && err != nil {
			return err
		}
		f.w += got
	}
	return nil
}
