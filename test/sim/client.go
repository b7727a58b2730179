package sim

import (
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/test/internal/check"
)

// clientHost is the host of the first client; the others follow.
const clientHost = 100

// client is the part common to producers and consumers: a network address and cached leaders.
type client struct {
	w       *World
	host    int
	process int
	conns   map[int]*conn
	leaders map[part]leadership
	seq     int64
}

type leadership struct {
	leader metadata.BrokerID
	epoch  metadata.LeaderEpoch
}

func newClient(w *World) *client {
	w.clients++
	return &client{
		w: w, host: clientHost + w.clients, process: w.clients, conns: map[int]*conn{}, leaders: map[part]leadership{},
	}
}

func (c *client) conn(n *node) *conn {
	x := c.conns[n.host]
	if x == nil || x.broken {
		x = c.w.net.dial(c.host, n.host)
		c.conns[n.host] = x
	}
	return x
}

// leaderOf returns the cached leader of a partition, or nil if the client has none.
func (c *client) leaderOf(p part) (*node, metadata.LeaderEpoch) {
	l, ok := c.leaders[p]
	if !ok {
		return nil, -1
	}
	return c.w.nodeByID(l.leader), l.epoch
}

// refresh requests a partition's leader from a random broker. A response with an older leader epoch
// than the cached one is ignored (KIP-320).
func (c *client) refresh(p part, then func()) {
	c.requestMetadata(c.w.nodes[c.w.rng.IntN(len(c.w.nodes))], p, then)
	for _, n := range c.w.nodes[:len(c.w.o.Racks)] { // where stalls are checked, an unlucky choice must not lengthen them
		c.requestMetadata(n, p, func() {})
	}
}

func (c *client) requestMetadata(n *node, p part, then func()) {
	runID, over := n.runID, false
	end := func() {
		if !over {
			over = true
			then()
		}
	}
	c.w.after(300*time.Millisecond, end)
	c.w.net.send(c.conn(n), func() {
		if n.runID != runID {
			return
		}
		n.deliver(func() {
			t, ok := n.image.TopicByID(p.topic)
			if !ok {
				return
			}
			m := t.Partitions[p.index]
			c.w.net.send(n.connTo(c.host, toClient), func() {
				if old, ok := c.leaders[p]; !ok || m.LeaderEpoch >= old.epoch {
					c.leaders[p] = leadership{m.Leader, m.LeaderEpoch}
				}
				end()
			})
		})
	})
}

// request runs do on a broker, and passes it a function to respond with. If the response does not
// arrive in time, it calls failed instead.
func (c *client) request(n *node, timeout time.Duration, do func(reply func(func())), failed func()) {
	x, over := c.conn(n), false
	c.w.net.send(x, func() {
		n.deliver(func() {
			do(func(respond func()) {
				c.w.net.send(n.connTo(c.host, toClient), func() {
					if !over {
						over = true
						respond()
					}
				})
			})
		})
	})
	c.w.after(timeout, func() {
		if !over {
			over = true
			x.broken = true
			failed()
		}
	})
}

// newWrites makes n records whose outcome is unknown so far.
func (c *client) newWrites(to part, n int, acks int8, idempotent bool) []check.Write {
	writes := make([]check.Write, n)
	for i := range writes {
		c.w.values++
		c.seq++
		writes[i] = check.Write{
			Process: c.process, Seq: c.seq, Value: c.w.values, Partition: to.checkPartition(), Invoke: c.w.now,
			Outcome: check.OutcomeUnknown, Offset: -1, Acks: acks, Idempotent: idempotent,
		}
		c.w.recorder.Write(writes[i])
	}
	return writes
}

// record notes the outcome of a batch. offset is its first, or -1.
func (c *client) record(writes []check.Write, o check.Outcome, offset int64) {
	for i, w := range writes {
		w.Outcome, w.Complete = o, c.w.now
		if offset >= 0 {
			w.Offset = offset + int64(i)
		}
		c.w.recorder.Write(w)
	}
}

// producerClient writes to its partitions until it is stopped.
type producerClient struct {
	*client
	acks       int8
	idempotent bool
	inFlight   int
	interval   time.Duration
	streams    []*stream
	stopped    bool
}

// stream is a producer's records for one partition, in order.
type stream struct {
	p       *producerClient
	part    part
	id      int64 // of the producer; -1 without idempotence
	next    int32 // sequence
	queue   []*pendingBatch
	waiting bool // for metadata or a backoff
	attempt uint64
}

// pendingBatch is a batch without an outcome yet.
type pendingBatch struct {
	writes          []check.Write
	base            int32
	tries           int
	inFlightAttempt uint64 // the attempt in flight, 0 for none
	created         time.Duration
}

func newProducer(w *World, parts []part) *producerClient {
	p := &producerClient{
		client: newClient(w), acks: -1, idempotent: true, inFlight: 1 + w.rng.IntN(5),
		interval: w.between(5*time.Millisecond, 60*time.Millisecond),
	}
	switch w.rng.IntN(6) {
	case 0:
		p.acks, p.idempotent = 1, false
	case 1:
		p.acks, p.idempotent = 0, false
	case 2:
		p.idempotent = false
	}
	if w.o.ProduceInterval > 0 {
		p.interval = w.o.ProduceInterval
	}
	if w.o.AcksAll {
		p.acks = -1
	}
	if w.o.LeaderAcks && len(w.producers) == 0 {
		p.acks, p.idempotent = 1, false
	}
	for _, x := range parts {
		p.add(x)
	}
	return p
}

func (p *producerClient) add(x part) {
	s := &stream{p: p, part: x, id: -1}
	s.newProducerID()
	p.streams = append(p.streams, s)
}

// newProducerID gives the stream a new producer id, which is the only way to continue after a
// sequence gap.
func (s *stream) newProducerID() {
	if s.p.idempotent {
		s.p.w.producerIDs++
		s.id = s.p.w.producerIDs
	}
	s.next = 0
}

func (p *producerClient) run() {
	if p.stopped {
		return
	}
	s := p.streams[p.w.rng.IntN(len(p.streams))]
	if len(s.queue) < 10 && p.w.exists(s.part) {
		s.add(1 + p.w.rng.IntN(3))
		s.pump()
	}
	p.w.after(p.w.between(p.interval/2, p.interval*2), p.run)
}

func (s *stream) add(n int) {
	x := &pendingBatch{base: s.next, created: s.p.w.now, writes: s.p.newWrites(s.part, n, s.p.acks, s.p.idempotent)}
	s.next += int32(n)
	s.queue = append(s.queue, x)
}

// pump sends the queued batches, up to the in-flight limit.
func (s *stream) pump() {
	if s.waiting || len(s.queue) == 0 {
		return
	}
	if !s.p.w.exists(s.part) {
		s.abandonQueue()
		return
	}
	n, _ := s.p.leaderOf(s.part)
	if n == nil {
		s.backOff(true)
		return
	}
	inFlightAttempt := 0
	for _, x := range s.queue {
		if x.inFlightAttempt != 0 {
			inFlightAttempt++
			continue
		}
		if inFlightAttempt >= s.p.inFlight && s.p.acks != 0 {
			return
		}
		inFlightAttempt++
		s.send(n, x)
	}
}

// backOff waits briefly before the next attempt, and optionally refreshes the leader.
func (s *stream) backOff(refresh bool) {
	if s.waiting {
		return
	}
	s.waiting = true
	retry := func() {
		s.waiting = false
		s.pump()
	}
	s.p.w.after(s.p.w.between(10*time.Millisecond, 60*time.Millisecond), func() {
		if refresh {
			s.p.refresh(s.part, retry)
		} else {
			retry()
		}
	})
}

func (s *stream) send(n *node, x *pendingBatch) {
	s.attempt++
	id := s.attempt
	x.inFlightAttempt = id
	x.tries++
	bytes := s.build(x)
	onResponse := func(offset int64, err error) {
		if x.inFlightAttempt == id {
			x.inFlightAttempt = 0
			s.handleResponse(x, offset, err)
		}
	}
	if s.p.acks == 0 { // there is no response, so sending counts as success
		s.p.w.net.send(s.p.conn(n), func() { n.deliver(func() { n.produce(s.part, bytes, 0, func(int64, error) {}) }) })
		s.complete(x, check.OutcomeOK, -1)
		return
	}
	s.p.request(n, time.Second, func(reply func(func())) {
		n.produce(s.part, bytes, s.p.acks, func(offset int64, err error) {
			reply(func() { onResponse(offset, err) })
		})
	}, func() { onResponse(-1, errTimeout) })
}

var errTimeout = errors.New("no answer")

func (s *stream) build(x *pendingBatch) batch.Batch {
	o := batch.BuilderOptions{}
	if s.id >= 0 {
		o.HasProducer, o.ProducerID, o.BaseSequence = true, s.id, x.base
	}
	if a := s.p.w.retentionOracle; a != nil {
		at := x.writes[0].Invoke
		for _, w := range x.writes {
			a.written[w.Value] = at
		}
		return buildAt(startTime.Add(at), o, x.writes, false)
	}
	return build(o, x.writes, s.p.w.topicOf(s.part).Compact)
}

// handleResponse acts like a real client: it retries retriable errors for a while, with the same
// sequence.
func (s *stream) handleResponse(x *pendingBatch, offset int64, err error) {
	var gap *producer.OutOfOrderSequenceError
	first := len(s.queue) > 0 && s.queue[0] == x
	switch {
	case err == nil:
		s.p.w.acked(s.part, x.writes, offset, s.p.acks)
		s.complete(x, check.OutcomeOK, offset)
		s.pump()
	case errors.As(err, &gap) && !first: // an earlier batch failed and is being retried
		s.backOff(false)
	case errors.As(err, &gap), s.p.w.now-x.created > 15*time.Second, !s.p.idempotent && x.tries > 5:
		s.abandonQueue()
	default:
		s.backOff(err != errNotEnough && err != errNotEnoughAfterAppend)
	}
}

// abandonQueue leaves the outcome of all queued batches unknown and starts over.
func (s *stream) abandonQueue() {
	for _, x := range s.queue {
		x.inFlightAttempt = 0
		for _, w := range x.writes {
			w.Complete = s.p.w.now
			s.p.w.recorder.Write(w)
		}
	}
	s.queue = nil
	s.newProducerID()
}

func (s *stream) complete(x *pendingBatch, o check.Outcome, offset int64) {
	s.p.record(x.writes, o, offset)
	for i, y := range s.queue {
		if y == x {
			s.queue = append(s.queue[:i:i], s.queue[i+1:]...)
			break
		}
	}
}

// produce is a broker's side of a produce request.
func (n *node) produce(p part, b batch.Batch, acks int8, done func(int64, error)) {
	r := n.replicas[p]
	if r == nil {
		done(-1, errNotLeader)
		return
	}
	if acks == 1 {
		r.afterHold(func() { r.append(b, acks, done) })
		return
	}
	r.append(b, acks, done)
}
