package quorum

import (
	"sync"

	"github.com/hashicorp/raft"
)

// leadership caches Raft's leadership notifications. Raft blocks if its channel is not read, so a dedicated goroutine reads it.
type leadership struct {
	mu struct {
		sync.Mutex
		leading bool
		changed chan struct{}          // closed at the next change of leader
		silent  map[raft.ServerID]bool // followers that do not respond to this leader
	}
}

func newLeadership() *leadership {
	l := &leadership{}
	l.mu.changed = make(chan struct{})
	l.mu.silent = map[raft.ServerID]bool{}
	return l
}

// consumeRaftEvents consumes notifications and observations. Raft drops observations when the
// channel is full.
func (l *leadership) consumeRaftEvents(notify <-chan bool, observed <-chan raft.Observation, stop <-chan struct{}) {
	for {
		select {
		case leading := <-notify:
			l.set(leading)
		case o := <-observed:
			l.observe(o.Data)
		case <-stop:
			return
		}
	}
}

func (l *leadership) observe(data any) {
	switch o := data.(type) {
	case raft.FailedHeartbeatObservation:
		l.setSilent(o.PeerID, true)
	case raft.ResumedHeartbeatObservation:
		l.setSilent(o.PeerID, false)
	default:
		l.mu.Lock()
		defer l.mu.Unlock()
		l.notifyChangeLocked()
	}
}

func (l *leadership) setSilent(peer raft.ServerID, silent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if silent {
		l.mu.silent[peer] = true
	} else {
		delete(l.mu.silent, peer)
	}
}

func (l *leadership) notifyChangeLocked() {
	close(l.mu.changed)
	l.mu.changed = make(chan struct{})
}

func (l *leadership) set(leading bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.leading != leading {
		l.mu.leading = leading
		clear(l.mu.silent)
		l.notifyChangeLocked()
	}
}

// get reports whether this node leads. It also returns a channel that is closed at the next change
// of leader.
func (l *leadership) get() (leading bool, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.leading, l.mu.changed
}

// isSilent reports whether a follower has stopped responding to heartbeats.
func (l *leadership) isSilent(peer raft.ServerID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.silent[peer]
}

// observer subscribes to changes of leader and to failed and resumed heartbeats.
func observer(ch chan raft.Observation) *raft.Observer {
	return raft.NewObserver(ch, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
}
