package streams

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/group"
)

// TestSimulation runs stream threads through crashes, stalls, lost responses, failovers and changes
// of topics and settings. It checks the tasks that the threads believe they own. SIM_SEEDS sets the
// number of seeds.
//
// One member runs a task as active, and one member per process holds its state, also across
// failovers.
func TestSimulation(t *testing.T) {
	seeds := uint64(150)
	if n, err := strconv.ParseUint(os.Getenv("SIM_SEEDS"), 10, 64); err == nil {
		seeds = n
	}
	for seed := range seeds {
		s := &sim{fixture: newFixture(t), seed: seed, rng: rand.New(rand.NewPCG(seed, 1)), committed: map[int32]int64{}}
		s.run()
	}
}

type sim struct {
	*fixture
	seed      uint64
	rng       *rand.Rand
	threads   []*thread
	calm      bool
	serial    int64
	committed map[int32]int64 // the newest acknowledged offset by partition of "words"
}

// thread is a member that behaves like the Java client.
type thread struct {
	id, instance, process string
	epoch                 int32
	owned, received       taskRoles // it starts new tasks immediately, and takes time to close old ones
	report, waiting       bool
	pausedUntil           time.Duration
}

func (s *sim) fail(format string, args ...any) {
	s.t.Fatalf("seed %d at %v: %s", s.seed, s.now.Mono, fmt.Sprintf(format, args...))
}

func (s *sim) run() {
	s.topics = map[string]int32{"lines": 1 + s.rng.Int32N(4)}
	s.settings.SessionTimeout, s.settings.Standbys = 5*time.Second, s.rng.IntN(3)
	s.settings.InitialDelay, s.settings.AssignmentInterval = time.Duration(s.rng.IntN(2))*time.Second, time.Second
	s.settings.AssignmentIntervalSet = s.rng.IntN(2) == 0
	s.threads = make([]*thread, 2+s.rng.IntN(4))
	for i := range s.threads {
		s.restart(i)
	}
	for range 300 {
		s.step(s.rng.IntN(len(s.threads)))
		s.advance(100 * time.Millisecond)
	}
	s.calm = true
	for range 20 {
		s.drain()
		s.advance(time.Second)
		for _, t := range s.threads {
			s.closeTasks(t)
			s.heartbeat(t)
		}
	}
	s.checkSettled()
}

func (s *sim) restart(i int) {
	s.serial++
	s.threads[i] = &thread{id: fmt.Sprint("m", s.serial), process: fmt.Sprint("P", i%3)}
	if i == 0 {
		s.threads[i].instance = "static"
	}
}

func (s *sim) step(i int) {
	switch t, dice := s.threads[i], s.rng.IntN(200); {
	case dice < 3:
		s.crashCoordinator()
	case dice < 4:
		s.restart(i)
	case dice < 8:
		h := nextHeartbeat(t.id, -1, nil)
		h.InstanceID = t.instance
		if t.instance != "" {
			h.Epoch = -2
		}
		s.restart(i)
		s.start(h, func(*HeartbeatResponse, error) {})
	case dice < 9:
		t.pausedUntil = s.now.Mono + time.Duration(s.rng.IntN(9))*time.Second
	case dice < 10:
		s.topics["lines"]++
	case dice < 12:
		s.settings.Standbys = s.rng.IntN(3)
	case t.pausedUntil > s.now.Mono:
	case dice < 40:
		s.closeTasks(t)
	case dice < 55:
		s.commit(t)
	default:
		s.heartbeat(t)
	}
	if s.rng.IntN(3) > 0 {
		s.progress()
	}
}

// crashCoordinator keeps a prefix of the writes in flight.
func (s *sim) crashCoordinator() {
	for _, d := range s.writes[:s.rng.IntN(len(s.writes)+1)] {
		s.log = append(s.log, d.Records...)
	}
	s.failover()
	for p, want := range s.committed {
		if got, _ := s.g.Offset("words", p); got.Offset < want {
			s.fail("the offset of partition %d went back from %d to %d", p, want, got.Offset)
		}
	}
}

func (s *sim) closeTasks(t *thread) {
	if !t.owned.Equal(t.received) {
		t.owned, t.report = t.received, true
	}
}

func (s *sim) heartbeat(t *thread) {
	if t.waiting {
		return
	}
	h := nextHeartbeat(t.id, t.epoch, nil)
	if t.epoch == 0 {
		h = join(t.id, t.process)
	} else if t.report {
		h.Owned = new(assignmentOf(t.owned))
	}
	h.InstanceID, t.waiting, t.report = t.instance, true, false
	s.start(h, func(a *HeartbeatResponse, err error) {
		t.waiting = false
		switch {
		case errors.Is(err, errMoved) || !s.calm && s.rng.IntN(12) == 0:
			t.report = true
		case errors.Is(err, group.ErrInvalidRequest):
			s.fail("%s: %v", t.id, err)
		case err != nil:
			t.epoch, t.owned, t.received = 0, nil, nil
		default:
			s.accept(t, a)
		}
	})
}

func (s *sim) accept(t *thread, a *HeartbeatResponse) {
	t.epoch = a.Epoch
	if a.Assignment != nil {
		t.received = a.Assignment.taskRoles()
		t.report = t.report || len(t.received.Minus(t.owned)) > 0
		t.owned = t.owned.Minus(nil)
		for k, partitions := range t.received {
			t.owned.Add(k, partitions...)
		}
		s.checkExclusive(t)
	}
	if len(t.owned) > 0 && s.topics["counts"] == 0 {
		s.fail("%s runs tasks before the changelog exists", t.id)
	}
	if len(a.TopicsToCreate) > 0 && s.topics[a.TopicsToCreate[0].Name] == 0 {
		s.topics[a.TopicsToCreate[0].Name] = a.TopicsToCreate[0].Partitions
	}
}

// member reports whether the group still counts a thread. One that it has removed is a zombie whose commits must fail.
func (s *sim) member(t *thread) bool {
	return !errors.Is(s.g.CheckOffsetFetch(t.id, t.epoch), group.ErrUnknownMember)
}

func (s *sim) checkExclusive(t *thread) {
	for _, other := range s.threads {
		for k, p := range t.owned.All() {
			if other != t && other.owned.Has(k, p) && (k.input || other.process == t.process) && s.member(t) && s.member(other) {
				s.fail("%s and %s both hold %+v of partition %d", t.id, other.id, k, p)
			}
		}
	}
}

func (s *sim) commit(t *thread) {
	for _, p := range t.owned[inputRole("1")] {
		s.serial++
		offset, member := s.serial, s.member(t)
		s.call(&group.CommitRequest{
			MemberID: t.id, Generation: t.epoch, SupportsMemberEpoch: true, Retention: -1,
			Offsets: []group.OffsetToCommit{{Topic: "words", Partition: p, Offset: offset}},
		}, func(_ group.Response, err error) {
			if !errors.Is(err, errMoved) && member != (err == nil) {
				s.fail("commit of %s (member: %v): %v", t.id, member, err)
			}
			if err == nil {
				s.committed[p] = offset
			}
		})
	}
}

func (s *sim) checkSettled() {
	var clients []ClientInfo
	var owned []taskRoles
	for _, t := range s.threads {
		clients, owned = append(clients, ClientInfo{ProcessID: t.process}), append(owned, t.owned)
	}
	counts := map[string]int32{"0": s.topics["lines"], "1": s.topics["words"]}
	if problem := checkTargets(counts, clients, owned, s.settings.Standbys); problem != "" || s.g.State() != group.Stable {
		s.fail("the group is %v: %s\n%+v", s.g.State(), problem, s.describe().Members)
	}
}
