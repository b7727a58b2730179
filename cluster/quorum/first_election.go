package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// FirstElectionWait is how long a majority of newly started voters waits for the remaining voters.
const FirstElectionWait = 5 * time.Second

// firstElection makes the newest log win the election when a whole cluster starts.
//
// Raft lets any majority elect a leader, because it assumes that no disk loses what it has
// acknowledged. Disks that were restored from snapshots break that assumption, so two older logs
// could outvote the newest one. A voter that has not had a leader since its startup therefore needs
// the pre-votes of all voters, and a voter grants none to a log that is older than its own. This
// only delays elections, so Raft's safety does not depend on it.
type firstElection struct {
	over chan struct{} // closed once a majority suffices
	end  func()        // closes over

	mu struct {
		sync.Mutex
		granted    map[raft.ServerID]bool // each voter's last response
		majorityAt time.Time              // since when a majority has been responding
	}
}

func newFirstElection() *firstElection {
	e := &firstElection{over: make(chan struct{})}
	e.end = sync.OnceFunc(func() { close(e.over) })
	e.mu.granted = map[raft.ServerID]bool{}
	return e
}

// record records a voter's response, or its failure to respond. It returns how much longer
// pre-votes must be withheld.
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

// mayCountPreVote reports whether Raft may count a voter's response as a granted pre-vote. It
// blocks while the result can still change within this round of the election.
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
