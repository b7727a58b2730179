package fetcher

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	// fetchWait is how long the source may hold a fetch while it has no records. A partition that
	// joins the session may have to wait that long for its first fetch.
	fetchWait = 500 * time.Millisecond
	// blockedWait replaces fetchWait while a partition of the session cannot be fetched yet, for
	// example because its local log rejects appends until its followers catch up.
	blockedWait = 5 * time.Millisecond
	// maxBlockedTime is how long a local log may reject appends before its partition is handed back
	// to the router. That counts as a failed attempt, so the status eventually shows the reason.
	maxBlockedTime = 250 * time.Millisecond
)

// sessionKey identifies a session by the source's broker and the client that connects to it.
type sessionKey struct {
	broker int32
	client int
	byName bool // fetches name the topics, because the topics have no ids
}

// session copies the partitions that one broker of the source leads, in one goroutine and with one
// fetch session (KIP-227).
//
// Each round verifies the local logs of newly assigned partitions against the source, sends one
// fetch, and appends what arrives. The source remembers each partition's last request, so a fetch
// names only the partitions whose request has changed, and a round visits only the entries in todo.
// An idle partition therefore costs nothing. An error of one partition hands that partition back to
// the router, and an error of a whole request hands back all of them.
type session struct {
	source     *source
	sessionKey sessionKey
	client     *kgo.Client
	inbox      *inbox // partitions that join the session, or may have to leave it
	// respondedAt is the time at which the session sent the latest fetch to which the source has
	// responded.
	respondedAt atomic.Pointer[time.Time]
	// fetchInFlight indicates that a fetch is in progress, and that the source has not throttled
	// the previous one.
	fetchInFlight atomic.Bool
	endsWanted    chan chan struct{} // asks watchEndOffsets for a round, after which it closes the value

	entries map[key]*entry
	names   map[uuid.UUID]string
	todo    map[*entry]struct{} // the entries whose request may have changed since the last fetch
	// starved has the compacted partitions that have received no records since the given time,
	// although the source's end is ahead of them; see fetchStarvedPartitions.
	starved map[*entry]time.Time
	remote  remoteSession
}

// entry is a partition in a session.
type entry struct {
	*partition
	id           uuid.UUID
	request      mirror.FollowerRequest // the last request that was sent for the partition
	listed       bool                   // the source's fetch session has the partition, with this request
	blockedSince time.Time
	cleanupAt    time.Time // when the source was last asked for the topic's cleanup settings
	seenStart    int64     // the source's log start when the recorder was last notified
}

func newSession(s *source, k sessionKey) *session {
	return &session{
		source: s, sessionKey: k, client: s.clients[k.client], inbox: newInbox(), endsWanted: make(chan chan struct{}),
		entries: map[key]*entry{}, names: map[uuid.UUID]string{}, todo: map[*entry]struct{}{},
		starved: map[*entry]time.Time{}, remote: remoteSession{forget: map[key]uuid.UUID{}},
	}
}

func (s *session) run(ctx context.Context) {
	for ctx.Err() == nil {
		s.updateAssignments()
		if len(s.entries) == 0 {
			s.remote.restart()
			select {
			case <-ctx.Done():
			case <-s.inbox.wake:
			}
			continue
		}
		if err := s.checkAndFetch(ctx); err != nil && ctx.Err() == nil {
			s.remote.restart()
			s.client.ForceMetadataRefresh() // the broker may have another address now
			for _, e := range s.entries {
				s.returnToRouter(e, err)
			}
		}
	}
}

var errMoved = errors.New("the source partition has a new leader or no longer exists")

// updateAssignments adds the partitions that the router has assigned, and removes those that have
// ended or whose leader has changed.
func (s *session) updateAssignments() {
	for p := range s.inbox.take() {
		e := s.entries[p.key]
		switch has := e != nil && e.partition == p; {
		case has && p.ended.Load():
			s.remove(e)
		case has && p.moved.Load():
			s.returnToRouter(e, errMoved)
		case !has && !p.ended.Load() && p.session.Load() == s:
			if e != nil { // the same partition, from an earlier local leader epoch
				s.remove(e)
			}
			e = &entry{partition: p, id: p.sourceID()}
			// One fetch cannot both remove a topic and add another of the same name.
			if id, ok := s.remote.forget[p.key]; ok && id != e.id {
				s.remote.restart()
			}
			s.entries[p.key], s.names[e.id], s.todo[e] = e, p.key.topic, struct{}{}
		}
	}
}

func (s *session) remove(e *entry) {
	s.dropFromFetchSession(e)
	delete(s.entries, e.key)
	delete(s.todo, e)
	delete(s.starved, e)
	e.detachFromSession()
}

// returnToRouter returns a partition to the router, which tries it again after a backoff.
func (s *session) returnToRouter(e *entry, err error) {
	s.remove(e)
	e.backOff(time.Now(), err)
	s.source.router.inbox.put(e.partition)
}

// logOf returns a partition's local log. If the log is not available, it hands the partition back
// to the router and returns false.
func (s *session) logOf(e *entry) (*localLog, bool) {
	log, err := e.log()
	if err != nil {
		s.returnToRouter(e, err)
	}
	return log, err == nil
}

// dropFromFetchSession makes the next fetch remove a partition from the source's fetch session.
func (s *session) dropFromFetchSession(e *entry) {
	if e.listed {
		e.listed, s.remote.forget[e.key] = false, e.id
	}
}

// checkAndFetch waits for the rate limit, and then sends the checks and probes that are due, and
// one fetch. It returns only errors that concern the whole session.
func (s *session) checkAndFetch(ctx context.Context) error {
	if err := s.source.set.throttle.Wait(ctx, 0); err != nil {
		return err
	}
	s.updateAssignments()
	if err := s.checkDivergence(ctx); err != nil {
		return err
	}
	if err := s.fetchStarvedPartitions(ctx); err != nil {
		return err
	}
	changed, wait := s.planNextFetch(time.Now()), fetchWait
	if len(s.todo) > 0 {
		wait = blockedWait
	}
	if len(s.todo) == len(s.entries) { // no partition can be fetched now
		s.remote.restart()
		timeutil.Sleep(ctx.Done(), blockedWait)
		return nil
	}
	return s.fetch(ctx, changed, wait)
}

// planNextFetch decides which entries in todo take part in the next fetch, and returns those whose
// request has changed. An entry that needs a check, or whose local log rejects appends, is removed
// from the source's fetch session and stays in todo.
func (s *session) planNextFetch(now time.Time) (changed []*entry) {
	for e := range s.todo {
		log, ok := s.logOf(e)
		if !ok {
			continue
		}
		switch q := e.nextRequest(log); {
		case q.Check:
			s.dropFromFetchSession(e)
		case log.blocked == nil:
			if !e.listed || q != e.request {
				changed = append(changed, e)
			}
			e.request, e.listed, e.blockedSince = q, true, time.Time{}
			delete(s.remote.forget, e.key)
			delete(s.todo, e)
		case e.blockedSince.IsZero():
			e.blockedSince = now
			s.dropFromFetchSession(e)
		case now.Sub(e.blockedSince) > maxBlockedTime:
			s.returnToRouter(e, log.blocked)
		}
	}
	return changed
}

// applyStep does what the follower has decided: it appends the batches, and fails the partition or
// hands it back if need be. It returns false if the partition has left the session.
func (s *session) applyStep(ctx context.Context, e *entry, step mirror.FollowerStep, log *localLog) bool {
	s.todo[e] = struct{}{}
	var err error
	if step.OpenTxns != nil {
		step.Failure, err = step.OpenTxns.Run(log, s.sourceLog(ctx, e))
	}
	if len(step.Batches) > 0 && step.Failure == nil && err == nil {
		err = e.append(step, log)
	}
	switch {
	case step.Failure != nil:
		s.remove(e)
		step.Failure.AddSourceHoleWarning(log, s.sourceLog(ctx, e))
		e.fail(step.Failure)
	case err != nil:
		s.returnToRouter(e, err)
	case step.Wait != nil:
		s.source.recorder.notify(e.partition) // the follower may be waiting for its StaleKeyRisk to be stored
		s.returnToRouter(e, step.Wait)
	default:
		return true
	}
	return false
}
