package fetcher

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/mirror"
)

const (
	// fetchWait is how long the source may hold a fetch. A partition that joins waits as long.
	fetchWait = 500 * time.Millisecond
	// blockedWait replaces it while a partition waits for its followers.
	blockedWait = 5 * time.Millisecond
	// maxBlockedTime is how long it may do so before it goes back to the router, which shows the
	// reason.
	maxBlockedTime = 250 * time.Millisecond
)

// sessionKey names a session.
type sessionKey struct {
	broker int32
	client int
	byName bool // the source has no topic ids
}

// session copies the partitions of one lane. Each round looks only at those in todo.
type session struct {
	source     *source
	sessionKey sessionKey
	client     *kgo.Client
	inbox      *inbox // partitions that join, or may have to leave
	// answeredAt is when the last fetch that the source answered was sent.
	answeredAt atomic.Pointer[time.Time]

	entries map[key]*entry
	names   map[uuid.UUID]string
	todo    map[*entry]struct{} // their next request may differ from the one that the source has
	// starved got no records although the source has some, since the given time; see probe.
	starved map[*entry]time.Time
	remote  remoteSession
}

// entry is a partition in a session.
type entry struct {
	*partition
	id           uuid.UUID
	request      mirror.Request // the last one sent
	listed       bool           // the source's side of the session has request
	blockedSince time.Time
	seenStart    int64 // the source's log start that the recorder was told of
}

func newSession(s *source, k sessionKey) *session {
	return &session{
		source: s, sessionKey: k, client: s.clients[k.client], inbox: newInbox(),
		entries: map[key]*entry{}, names: map[uuid.UUID]string{}, todo: map[*entry]struct{}{},
		starved: map[*entry]time.Time{}, remote: remoteSession{forget: map[key]uuid.UUID{}},
	}
}

func (s *session) run(ctx context.Context) {
	for ctx.Err() == nil {
		s.admit()
		if len(s.entries) == 0 {
			s.remote.restart()
			select {
			case <-ctx.Done():
			case <-s.inbox.wake:
			}
			continue
		}
		if err := s.round(ctx); err != nil && ctx.Err() == nil {
			s.remote.restart()
			s.client.ForceMetadataRefresh() // the broker may have another address now
			for _, e := range s.entries {
				s.handBack(e, err)
			}
		}
	}
}

var errMoved = errors.New("the partition has moved at the source")

// admit takes in new partitions, and lets go of those that have ended or moved.
func (s *session) admit() {
	for p := range s.inbox.take() {
		e := s.entries[p.key]
		switch has := e != nil && e.partition == p; {
		case has && p.ended.Load():
			s.remove(e)
		case has && p.moved.Load():
			s.handBack(e, errMoved)
		case !has && !p.ended.Load() && p.session.Load() == s:
			if e != nil { // of an earlier local epoch
				s.remove(e)
			}
			e = &entry{partition: p, id: p.sourceID()}
			if id, ok := s.remote.forget[p.key]; ok && id != e.id { // one request cannot drop and add a name
				s.remote.restart()
			}
			s.entries[p.key], s.names[e.id], s.todo[e] = e, p.key.topic, struct{}{}
		}
	}
}

func (s *session) remove(e *entry) {
	s.unlist(e)
	delete(s.entries, e.key)
	delete(s.todo, e)
	delete(s.starved, e)
	e.release()
}

func (s *session) handBack(e *entry, err error) {
	s.remove(e)
	e.backOff(time.Now(), err)
	s.source.router.inbox.put(e.partition)
}

// logOf returns a partition's log, or hands the partition back.
func (s *session) logOf(e *entry) (*localLog, bool) {
	log, err := e.log()
	if err != nil {
		s.handBack(e, err)
	}
	return log, err == nil
}

func (s *session) unlist(e *entry) {
	if e.listed {
		e.listed, s.remote.forget[e.key] = false, e.id
	}
}

// round sends the checks that are due, and one fetch. An error concerns the whole session.
func (s *session) round(ctx context.Context) error {
	if err := s.source.set.throttle.Wait(ctx, 0); err != nil {
		return err
	}
	s.admit()
	if err := s.check(ctx); err != nil {
		return err
	}
	if err := s.probe(ctx); err != nil {
		return err
	}
	changed, wait := s.plan(time.Now()), fetchWait
	if len(s.todo) > 0 {
		wait = blockedWait
	}
	if len(s.todo) == len(s.entries) { // nothing is listed
		s.remote.restart()
		tick.Sleep(ctx.Done(), blockedWait)
		return nil
	}
	return s.fetch(ctx, changed, wait)
}

// plan lists the partitions in todo that can be fetched, and returns those with a new request. The
// others are taken out of the source's session and stay in todo.
func (s *session) plan(now time.Time) (changed []*entry) {
	for e := range s.todo {
		log, ok := s.logOf(e)
		if !ok {
			continue
		}
		switch q := e.next(log); {
		case q.Check:
			s.unlist(e)
		case log.blocked == nil:
			if !e.listed || q != e.request {
				changed = append(changed, e)
			}
			e.request, e.listed, e.blockedSince = q, true, time.Time{}
			delete(s.remote.forget, e.key)
			delete(s.todo, e)
		case e.blockedSince.IsZero():
			e.blockedSince = now
			s.unlist(e)
		case now.Sub(e.blockedSince) > maxBlockedTime:
			s.handBack(e, log.blocked)
		}
	}
	return changed
}

// take executes a step. It returns false if the partition has left the session.
func (s *session) applyStep(e *entry, step mirror.Step, log *localLog) bool {
	s.todo[e] = struct{}{}
	var err error
	if len(step.Batches) > 0 {
		err = e.append(step, log)
	}
	switch {
	case step.Failure != nil:
		s.remove(e)
		e.fail(step.Failure)
	case err != nil:
		s.handBack(e, err)
	case step.Wait != nil:
		s.handBack(e, step.Wait)
	default:
		return true
	}
	return false
}
