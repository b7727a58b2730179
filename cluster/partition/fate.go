package partition

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// A stray is a log that a broker has set aside instead of deleting it, because it may be the last
// copy of its records. It is deleted before its week is over only with a proof that it is not needed.

// Fate says what becomes of a stray.
type Fate int

// The fates. The first two are not final.
const (
	AskLeader Fate = iota // get Stray.Holding, and call FateOf again
	Pending               // call FateOf again later
	Kept                  // it stays until a person frees it
	Expires               // it stays for a week
	Deleted               // it goes now
)

// Departure says how a replica has left its broker.
type Departure uint8

// The departures.
const (
	NotMoved Departure = iota
	Moved
	// MovedUnchecked says that the move has left one replica, which it has not copied. Only copying
	// verifies checksums, so that replica may be damaged although it is in sync.
	MovedUnchecked
)

// Holding is a leader's answer to whether the replicas have all records of a stray. They do if the
// leader has committed the stray's last leader epoch up to the stray's end. By the same test a
// follower knows that its log is a prefix of the leader's (KIP-101). Brokers send these values.
type Holding string

// The answers.
const (
	Held       Holding = "held"
	HeldNotYet Holding = "not yet" // replicas are out of sync
	NotHeld    Holding = "lacking" // the extra records were probably never acknowledged
	Lost       Holding = "lost"    // the partition has lost committed records that the stray may have
)

// Stray holds what a broker knows about one of its strays.
type Stray struct {
	Broker      metadata.BrokerID
	HasKeepFile bool
	// Recent says that the log was in service in this run of the broker. Why an older one
	// was set aside is not stored.
	Recent bool
	// ReplacedAt is the metadata index at which a follower began to copy this log again, or 0.
	// ImageIndex is that of the image behind the fields below. A start replays older images.
	ReplacedAt, ImageIndex uint64

	Partition   *metadata.Partition // nil if the image lacks it
	AcceptsLoss bool                // the topic allows unclean elections
	// The broker has itself applied these changes. That the image lacks a replica proves nothing, since
	// a recovery of the metadata may have forgotten it.
	TopicDeleted bool
	Departure    Departure

	Damaged bool // its end cannot be read, so the leader cannot be asked
	Holding Holding
}

// FateOf decides what becomes of a stray. The reason is a clause for the operator.
func FateOf(s Stray) (fate Fate, reason string) {
	m, replaced := s.Partition, s.ReplacedAt > 0
	deleted := m == nil && s.TopicDeleted && (s.Recent || replaced)
	switch {
	case s.HasKeepFile:
		return Kept, "it contains a karst.keep file and may be the last copy of its records"
	case replaced && s.isOutOfSync() && m.Leader == metadata.NoBroker:
		return Pending, "the partition has no leader to copy from, so this log may be the last copy of its records"
	case replaced && (s.ImageIndex < s.ReplacedAt || s.isOutOfSync()):
		return Pending, "it is the previous log of a replica that is being rebuilt"
	case deleted:
		return Deleted, "its topic was deleted"
	case m == nil:
		return Expires, "its topic is not in the cluster metadata, and the broker cannot confirm that the topic " +
			"was deleted"
	case !replaced && (!s.Recent || s.Departure == NotMoved):
		return Expires, "the records may be missing from the current replicas"
	case s.Damaged:
		return Expires, "the end of the log cannot be read"
	case s.Holding == "":
		return AskLeader, "the leader has not confirmed that it has the records in this log"
	case s.Holding == Lost && !s.AcceptsLoss:
		return Kept, mayBeLastCopy
	case s.Holding == Lost || s.Holding == NotHeld && !replaced:
		return Expires, mayBeLastCopy
	case replaced && len(m.ISR) < 2:
		return Expires, "it is the previous log of a rebuilt replica, kept because only one replica is in sync"
	case replaced: // the follower has set aside what the leader lacked, before it replaced the log
		return Deleted, "its replica was rebuilt or reassigned"
	case s.Holding != Held:
		return Pending, "the log will be deleted once all replicas are in sync"
	case s.Departure == MovedUnchecked:
		return Expires, "a reassignment left only one replica, which was not checked for corruption"
	}
	return Deleted, "the current replicas have all its records"
}

const mayBeLastCopy = "it contains records that the leader is missing, so it may be their last copy"

// isOutOfSync reports whether the broker has a replica of the partition outside the ISR.
func (s Stray) isOutOfSync() bool {
	m := s.Partition
	return m != nil && slices.Contains(m.Replicas, s.Broker) && !slices.Contains(m.ISR, s.Broker)
}
