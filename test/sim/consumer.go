package sim

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/test/internal/check"
)

// consumer reads its partitions in order, and sometimes starts again from the beginning once it has
// reached the end.
type consumer struct {
	*client
	readers []*reader
}

// reader is a consumer's position in one partition.
type reader struct {
	c        *consumer
	part     part
	position int64
	session  int
	losses   int // of the partition, when the session began
}

func newConsumer(w *World, parts []part) *consumer {
	c := &consumer{client: newClient(w)}
	for _, p := range parts {
		c.readers = append(c.readers, &reader{c: c, part: p, session: 1})
	}
	return c
}

func (c *consumer) add(p part) {
	r := &reader{c: c, part: p, session: 1}
	c.readers = append(c.readers, r)
	r.poll()
}

func (c *consumer) run() {
	for _, r := range c.readers {
		r.poll()
	}
}

// poll fetches the next records and the high watermark.
func (r *reader) poll() {
	w := r.c.w
	if !w.exists(r.part) {
		return
	}
	n, epoch := r.c.leaderOf(r.part)
	again := func(d time.Duration) { w.after(d, r.poll) }
	if n == nil {
		r.c.refresh(r.part, func() { again(20 * time.Millisecond) })
		return
	}
	if w.oracleOf(r.part).losses != r.losses { // the records that it has read may have been lost permanently
		r.restartSession()
	}
	asked := w.now
	failed := func() { r.c.refresh(r.part, func() { again(10 * time.Millisecond) }) }
	r.c.request(n, 700*time.Millisecond, func(reply func(func())) {
		n.consume(r.part, epoch, r.position, func(at int64, recs []rec, visible int64, err error) {
			reply(func() {
				if err != nil {
					failed()
					return
				}
				r.handleFetch(fetchResult{epoch, at, recs, visible, asked})
				again(w.between(5*time.Millisecond, 60*time.Millisecond))
			})
		})
	}, failed)
}

func (r *reader) restartSession() {
	r.position, r.losses = 0, r.c.w.oracleOf(r.part).losses
	r.session++
}

// fetchResult is a broker's response to a reader.
type fetchResult struct {
	epoch   metadata.LeaderEpoch
	from    int64 // the log start, if that is above the requested offset
	recs    []rec
	visible int64 // -1: not reported
	asked   time.Duration
}

func (r *reader) handleFetch(a fetchResult) {
	w := r.c.w
	if w.oracleOf(r.part).losses != r.losses {
		r.restartSession()
		return
	}
	if a.visible >= 0 {
		w.recorder.ObserveBound(check.BoundObservation{
			Process: r.c.process, Bound: check.BoundHighWatermark, Partition: r.part.checkPartition(),
			Offset: a.visible, Invoke: a.asked, Complete: w.now,
		})
	}
	if a.from > r.position { // the offsets in between were deleted, though not yet on all replicas
		r.position = a.from
		r.session++
	}
	for _, x := range a.recs {
		w.checkConsumed(r.part, a.epoch, r.position, x)
		r.c.seq++
		if x.kind == data {
			w.recorder.Read(check.Read{
				Process: r.c.process, Session: r.session, Seq: r.c.seq, Partition: r.part.checkPartition(),
				Offset: r.position, Value: x.value, Invoke: a.asked, Complete: w.now,
			})
		}
		r.position++
	}
	if len(a.recs) == 0 && w.chance(0.02) {
		r.restartSession()
	}
}

// consume serves a consumer's fetch. done gets the first offset, the committed records and the high watermark, which is -1 while a
// client may have seen a higher one (KIP-207).
func (n *node) consume(p part, epoch metadata.LeaderEpoch, from int64, done func(int64, []rec, int64, error)) {
	r := n.replicas[p]
	if r == nil || r.leader == nil || r.view.LeaderEpoch != epoch {
		done(from, nil, -1, errNotLeader)
		return
	}
	from = max(from, r.base)
	hw := r.log.HighWatermark()
	confirmed := r.leader.Confirmed(n.mono())
	if from >= hw && !confirmed {
		done(from, nil, -1, errNotLeader)
		return
	}
	visible := hw
	if hw < r.leader.EpochStart() || !confirmed {
		visible = -1
	}
	if from > r.log.End() {
		if r.leader.ConfirmedSince(time.Time{}) { // at any time; the product's check is stricter
			n.w.checkReadable(r, from)
		}
		done(from, nil, visible, errOutOfRange)
		return
	}
	var recs []rec
	if from < hw {
		recs = r.recs[max(0, from-r.base) : min(hw, from+20)-r.base]
	}
	done(from, recs, visible, nil)
}
