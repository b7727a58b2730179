package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// FirstElectionWait is how long a majority of voters that have all just started waits for the others.
const FirstElectionWait = 5 * time.Second

// firstElection makes the newest log win when a whole cluster starts.
//
// Raft lets any majority elect a leader, because no disk forgets what it has acknowledged. Restored
// disks have, so two older ones could outvote the newest. A voter that has not had a leader since
// its start therefore needs the pre-votes of all voters, and a voter grants none to a log that is
// older than its own. This only delays elections, so Raft's safety does not rest on it.
type firstElection struct {
	over chan struct{} // closed once a majority suffices
	end  func()        // closes over

	mu struct {
		sync.Mutex
		granted    map[raft.ServerID]bool // each voter's last answer
		majorityAt time.Time              // since when a majority answers
	}
}

func newFirstElection() *firstElection {
	e := &firstElection{over: make(chan struct{})}
	e.end = sync.OnceFunc(func() { close(e.over) })
	e.mu.granted = map[raft.ServerID]bool{}
	return e
}

// record notes a voter's answer, or that it gave none. It returns how long pre-votes must still be
// held back.
func (e *firstElection) record(from raft.ServerID, responded, granted bool, voters int, now time.Time) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.granted[from] = granted
	if !responded {
		delete(e.mu.granted, from)
	}
	present := len(e.mu.granted) + 1
	if present <= voters/2 {
		e.mu.majorityAt = time.Time{}
		return FirstElectionWait
	}
	if e.mu.majorityAt.IsZero() {
		e.mu.majorityAt = now
	}
	waited := now.Sub(e.mu.majorityAt)
	for _, granted := range e.mu.granted {
		if !granted { // the newer log needs time for its own election, but may be unable to win
			return 3*FirstElectionWait - waited
		}
	}
	if present >= voters {
		return 0
	}
	return FirstElectionWait - waited
}

// mayCountPreVote reports whether Raft may count a voter's answer as a pre-vote. It blocks while that can
// still change within this round of the election.
func (e *firstElection) mayCountPreVote(from raft.ServerID, responded, granted bool, voters int, closed <-chan struct{}) bool {
	const round = 2 * electionTimeout
	left := e.record(from, responded, granted, voters, time.Now())
	if !granted {
		return false
	}
	if left > 0 && timeutil.SleepOrWake(closed, e.over, min(left, round)) {
		left = e.record(from, responded, granted, voters, time.Now())
	}
	if left <= 0 {
		e.end()
	}
	select {
	case <-e.over:
		return true
	default:
		return false
	}
}
