package transport

import (
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
)

// SupportedClusterLevel returns the highest cluster level that a broker's process supports, as it
// reported in the handshake. It returns metadata.UnknownLevel if the process was never dialled.
func (l *Transport) SupportedClusterLevel(m metadata.Member) metadata.ClusterLevel {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.mu.peers[m.Broker]; s != nil && s.incarnation == m.Incarnation {
		return s.level
	}
	return metadata.UnknownLevel
}

// SetClusterLevelCheck sets the function that rejects peers by their cluster level, on streams of
// all kinds in both directions. The function must not block.
func (l *Transport) SetClusterLevelCheck(admit func(peer metadata.Member, supports metadata.ClusterLevel) error) {
	l.levelCheck.Store(&admit)
}

// checkLevel checks a peer's cluster level. It rejects a level below metadata.MinLevel even without
// a level check function, because a starting broker opens connections before it can call
// SetClusterLevelCheck.
func (l *Transport) checkLevel(own, peer BrokerIdentity) error {
	var err error
	if peer.Level < metadata.MinLevel {
		err = tooOldError(peer)
	} else if admit := l.levelCheck.Load(); admit != nil {
		err = (*admit)(metadata.Member{Broker: peer.Broker, Incarnation: peer.Incarnation}, peer.Level)
	}
	if err == nil {
		return nil
	}
	l.warnOnce("rejected a broker that runs an older version", err)
	return &IdentityError{Want: own, Have: peer, Reason: err.Error()}
}

// tooOldError returns the error for a peer below the minimum level. It includes the fix, because
// the old broker may log nothing.
func tooOldError(peer BrokerIdentity) error {
	who := fmt.Sprint("broker ", peer.Broker)
	if peer.Incarnation.IsZero() {
		who = "a starting broker"
	}
	return fmt.Errorf("%s runs a version of Karst that is too old for a rolling upgrade; stop all brokers and upgrade "+
		"them together, or upgrade only that broker if the others are already upgraded", who)
}

// ownIdentity returns the result of Options.Identity, with this build's cluster level filled in if
// it has none.
func (l *Transport) ownIdentity() BrokerIdentity {
	h := l.o.Identity()
	if h.Level == metadata.UnknownLevel {
		h.Level = metadata.SupportedLevel()
	}
	return h
}
