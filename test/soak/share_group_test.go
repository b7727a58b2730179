package soak

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file checks the deliveries to the share group, whose records are called jobs. A job is never
// delivered early, and never again once a broker has confirmed its acceptance.

// shareGroupModel has the deliveries and acknowledgements of the share group's workers. The model's
// lock guards it.
type shareGroupModel struct {
	delay, retryBackoff time.Duration // before a job's first delivery, and after its release
	delayedFrom         time.Time     // both apply to the jobs that were written since then
	delivered           map[int64]bool
	acknowledged        map[jobLocation]jobAck
	problems            []string // not yet reported
}

func newQueue() shareGroupModel {
	return shareGroupModel{delivered: map[int64]bool{}, acknowledged: map[jobLocation]jobAck{}}
}

type jobLocation struct {
	partition int32
	offset    int64
}

// delivery is a job that a worker has received.
type delivery struct {
	jobLocation
	session      int
	written, got time.Time
}

// jobAck is an acknowledgement that a broker has confirmed.
type jobAck struct {
	delivery
	accepted        bool // or else released
	repeated        bool // the job had been accepted before
	sent, confirmed time.Time
}

// delaysFor returns the delivery delay and the retry backoff that apply to a job.
func (q *shareGroupModel) delaysFor(d delivery) (delay, retryBackoff time.Duration) {
	if d.written.Before(q.delayedFrom) {
		return 0, 0
	}
	return q.delay, q.retryBackoff
}

// checkDelivery lists the problems with a delivery.
func (q *shareGroupModel) checkDelivery(d delivery) (problems []string) {
	const rounding, inFlight = 20 * time.Millisecond, 100 * time.Millisecond
	fail := func(what string, after time.Time) {
		problems = append(problems, fmt.Sprintf("a job comes %s: offset %d of %s-%d, after %s",
			what, d.offset, jobs, d.partition, d.got.Sub(after)))
	}
	delay, retryBackoff := q.delaysFor(d)
	if d.got.Sub(d.written) < delay-rounding {
		fail("before its delay is over", d.written)
	}
	switch last, ok := q.acknowledged[d.jobLocation]; {
	case !ok:
	// If the lock may have expired before the acknowledgement, the client may already have fetched
	// the job again. This exemption applies only to the same client.
	case last.session == d.session && last.confirmed.Sub(d.written) > delay+shareLockDuration-rounding:
	// A lock also ends when its leader changes or its connection closes. A job that the client has
	// prefetched since then is delivered immediately.
	case last.session == d.session && last.accepted && !last.repeated && d.got.Sub(last.confirmed) < inFlight:
	case last.accepted:
		fail("again although it is accepted", last.confirmed)
	case d.got.Sub(last.sent) < retryBackoff-rounding:
		fail("before its pause is over", last.sent)
	}
	return problems
}

// clearJobAcks allows each job to be delivered again until it is next acknowledged. It is called
// after an offset reset, and after a site switch, because a mirror copies only the group's start
// offsets.
func (l *model) clearJobAcks() {
	l.Lock()
	defer l.Unlock()
	clear(l.queue.acknowledged)
}

// runShareConsumer runs a member of the share group. It spends most of its time polling, so that it
// knows when jobs arrive.
func (s *session) runShareConsumer() {
	var rejected atomic.Bool
	cl := newClient(s.options(kgo.ShareGroup(s.name), kgo.ConsumeTopics(jobs),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			rejected.CompareAndSwap(false, !results.Ok())
		})))
	defer cl.Close()
	for s.stopping.Err() == nil {
		records := cl.PollFetches(s.stopping).Records()
		acks := s.checkDeliveries(records)
		if s.rng.IntN(4) == 0 {
			sleep(s.stopping, 2*writeInterval) // so that faults and steps occur while they are locked
		}
		sent := time.Now()
		for i, r := range records {
			if acks[i].accepted {
				r.Ack(kgo.AckAccept)
			} else {
				r.Ack(kgo.AckRelease)
			}
		}
		if cl.FlushAcks(s.stopping) == nil && !rejected.Swap(false) {
			s.recordAcks(acks, sent)
		}
	}
}

// checkDeliveries checks the jobs that have just arrived, and decides whether to accept or release
// each.
func (s *session) checkDeliveries(records []*kgo.Record) (acks []jobAck) {
	got, q := time.Now(), &s.w.queue
	s.w.Lock()
	defer s.w.Unlock()
	for _, r := range records {
		d := delivery{jobLocation{r.Partition, r.Offset}, s.id, r.Timestamp, got}
		accepted := r.Offset%50 != 0 || r.DeliveryCount() > 1
		q.problems, acks = append(q.problems, q.checkDelivery(d)...), append(acks, jobAck{delivery: d, accepted: accepted})
		if accepted {
			q.delivered[recordOf(r).Value] = true
		}
	}
	return acks
}

func (s *session) recordAcks(acks []jobAck, sent time.Time) {
	s.w.Lock()
	defer s.w.Unlock()
	for _, a := range acks {
		a.sent, a.confirmed, a.repeated = sent, time.Now(), s.w.queue.acknowledged[a.jobLocation].accepted
		s.w.queue.acknowledged[a.jobLocation] = a
	}
	s.w.tally.add(workHeading, s.name, len(acks))
}

// checkJobs reports the problems that the workers have found.
func (w *world) checkJobs() {
	w.Lock()
	defer w.Unlock()
	w.reportViolations(invDurability, shareGroup, w.queue.problems...)
	w.queue.problems = nil
}

func TestJobsAreNotDeliveredEarlyOrAfterAcceptance(t *testing.T) {
	for what, c := range map[string]struct {
		written, acknowledged, got int // seconds; 0 for no acknowledgement
		accepted                   bool
		session                    int // the acknowledgement is from session 0
		want                       string
	}{
		"after its delay":           {10, 0, 12, false, 0, ""},
		"within its delay":          {10, 0, 11, false, 0, "its delay"},
		"older than the setting":    {1, 0, 1, false, 0, ""},
		"accepted":                  {10, 13, 14, true, 0, "again"},
		"accepted late":             {10, 20, 21, true, 0, ""},
		"the same, to a new client": {10, 20, 21, true, 1, "again"},
		"within its pause":          {10, 13, 16, false, 0, "its pause"},
		"after its pause":           {10, 13, 17, false, 0, ""},
	} {
		q := newQueue()
		q.delay, q.retryBackoff, q.delayedFrom = 2*time.Second, 4*time.Second, at(5)
		if c.acknowledged > 0 {
			q.acknowledged[jobLocation{}] = jobAck{accepted: c.accepted, sent: at(c.acknowledged), confirmed: at(c.acknowledged)}
		}
		wantProblem(t, what, q.checkDelivery(delivery{session: c.session, written: at(c.written), got: at(c.got)}), c.want)
	}
}

func TestPrefetchedJobIsRedeliveredAtMostOnce(t *testing.T) {
	for repeated, want := range map[bool]string{false: "", true: "again"} {
		q := newQueue()
		q.acknowledged[jobLocation{}] = jobAck{accepted: true, repeated: repeated, confirmed: at(1)}
		wantProblem(t, "at once", q.checkDelivery(delivery{written: at(0), got: at(1)}), want)
	}
}
