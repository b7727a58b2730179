package life

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file judges when the share group gets its jobs: never early, and not again once a broker has
// confirmed that they are accepted.

// queue is what the share group's workers were given and told. The ledger's lock guards it.
type queue struct {
	delay, pause time.Duration // before a job's first delivery, and after its release
	delayedFrom  time.Time     // they hold for the jobs that were written since
	delivered    map[int64]bool
	answered     map[jobPlace]jobAnswer
	wrong        []string // not yet reported
}

func newQueue() queue { return queue{delivered: map[int64]bool{}, answered: map[jobPlace]jobAnswer{}} }

type jobPlace struct {
	partition int32
	offset    int64
}

// delivery is a job that a worker has got.
type delivery struct {
	jobPlace
	session      int
	written, got time.Time
}

// jobAnswer is an acknowledgement that a broker has confirmed.
type jobAnswer struct {
	delivery
	accepted        bool // or else released
	repeated        bool // the job had been accepted before
	sent, confirmed time.Time
}

// waits returns the delay and the pause of a job.
func (q *queue) waits(d delivery) (delay, pause time.Duration) {
	if d.written.Before(q.delayedFrom) {
		return 0, 0
	}
	return q.delay, q.pause
}

// judge lists what is wrong with a delivery.
func (q *queue) judge(d delivery) (wrong []string) {
	const rounding, onItsWay = 20 * time.Millisecond, 100 * time.Millisecond
	fail := func(what string, after time.Time) {
		wrong = append(wrong, fmt.Sprintf("a job comes %s: offset %d of %s-%d, after %s",
			what, d.offset, jobs, d.partition, d.got.Sub(after)))
	}
	delay, pause := q.waits(d)
	if d.got.Sub(d.written) < delay-rounding {
		fail("before its delay is over", d.written)
	}
	switch last, ok := q.answered[d.jobPlace]; {
	case !ok:
	// If the lock may have run out before the answer, the client may have fetched the job again by
	// then. That excuse ends with the client.
	case last.session == d.session && last.confirmed.Sub(d.written) > delay+locksLast-rounding:
	// A lock also ends with its leader or connection. What the client has fetched then comes at once.
	case last.session == d.session && last.accepted && !last.repeated && d.got.Sub(last.confirmed) < onItsWay:
	case last.accepted:
		fail("again although it is accepted", last.confirmed)
	case d.got.Sub(last.sent) < pause-rounding:
		fail("before its pause is over", last.sent)
	}
	return wrong
}

// forgetAnswers lets each job come again until it is answered anew. That follows a reset, and a
// change of sites, because a mirror copies only the group's start offsets.
func (l *ledger) forgetAnswers() {
	l.Lock()
	defer l.Unlock()
	clear(l.queue.answered)
}

// work is a member of a share group. It mostly waits for jobs, so that it knows when they come.
func (s *session) work() {
	var refused atomic.Bool
	cl := newClient(s.options(kgo.ShareGroup(s.name), kgo.ConsumeTopics(jobs),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			refused.CompareAndSwap(false, !results.Ok())
		})))
	defer cl.Close()
	for s.over.Err() == nil {
		records := cl.PollFetches(s.over).Records()
		answers := s.take(records)
		if s.dice.IntN(4) == 0 {
			sleep(s.over, 2*pace) // so that faults and steps find them locked
		}
		sent := time.Now()
		for i, r := range records {
			if answers[i].accepted {
				r.Ack(kgo.AckAccept)
			} else {
				r.Ack(kgo.AckRelease)
			}
		}
		if cl.FlushAcks(s.over) == nil && !refused.Swap(false) {
			s.noteAnswers(answers, sent)
		}
	}
}

// take judges the jobs that have just come, and decides on each.
func (s *session) take(records []*kgo.Record) (answers []jobAnswer) {
	got, q := time.Now(), &s.w.queue
	s.w.Lock()
	defer s.w.Unlock()
	for _, r := range records {
		d := delivery{jobPlace{r.Partition, r.Offset}, s.id, r.Timestamp, got}
		accepted := r.Offset%50 != 0 || r.DeliveryCount() > 1
		q.wrong, answers = append(q.wrong, q.judge(d)...), append(answers, jobAnswer{delivery: d, accepted: accepted})
		if accepted {
			q.delivered[recordOf(r).Value] = true
		}
	}
	return answers
}

func (s *session) noteAnswers(answers []jobAnswer, sent time.Time) {
	s.w.Lock()
	defer s.w.Unlock()
	for _, a := range answers {
		a.sent, a.confirmed, a.repeated = sent, time.Now(), s.w.queue.answered[a.jobPlace].accepted
		s.w.queue.answered[a.jobPlace] = a
	}
	s.w.tally.add(workHeading, s.name, len(answers))
}

// judgeJobs reports what the workers have found.
func (w *world) judgeJobs() {
	w.Lock()
	defer w.Unlock()
	w.refute(keeps, shareGroup, w.queue.wrong...)
	w.queue.wrong = nil
}

func TestJobsComeNeitherEarlyNorAgain(t *testing.T) {
	for what, c := range map[string]struct {
		written, answered, got int // seconds; 0 for no answer
		accepted               bool
		session                int // the answer is of session 0
		want                   string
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
		q.delay, q.pause, q.delayedFrom = 2*time.Second, 4*time.Second, at(5)
		if c.answered > 0 {
			q.answered[jobPlace{}] = jobAnswer{accepted: c.accepted, sent: at(c.answered), confirmed: at(c.answered)}
		}
		wantWrong(t, what, q.judge(delivery{session: c.session, written: at(c.written), got: at(c.got)}), c.want)
	}
}

func TestJobThatWasFetchedAheadComesOnlyOnceMore(t *testing.T) {
	for repeated, want := range map[bool]string{false: "", true: "again"} {
		q := newQueue()
		q.answered[jobPlace{}] = jobAnswer{accepted: true, repeated: repeated, confirmed: at(1)}
		wantWrong(t, "at once", q.judge(delivery{written: at(0), got: at(1)}), want)
	}
}
