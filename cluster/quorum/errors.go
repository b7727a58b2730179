package quorum

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// CorruptionError means that the metadata log or a snapshot is corrupt. Nothing is truncated or skipped: the node must not run with it.
type CorruptionError struct {
	Path string
	Err  error
}

func (e *CorruptionError) Error() string {
	cause := e.Err.Error()
	if errors.As(e.Err, new(*CorruptionError)) { // it already names the corrupt file
		return cause
	}
	if corrupt, ok := errors.AsType[*metadata.CorruptError](e.Err); ok {
		cause = strings.Replace(cause, corrupt.Error(), corrupt.Reason, 1)
	}
	return fmt.Sprintf("metadata log %s is corrupt: %s", e.Path, cause)
}

func (e *CorruptionError) Unwrap() error { return e.Err }

// readFailure wraps err in a *CorruptionError, unless the operating system failed to read a file
// that exists. The difference matters, because operators delete files that are reported as corrupt.
func readFailure(path string, err error) error {
	if errors.As(err, new(syscall.Errno)) && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s cannot be read: %w", path, err)
	}
	return &CorruptionError{Path: path, Err: err}
}

// noSpaceError adds the errno to an error that reports a full disk only in its text.
type noSpaceError struct {
	error
	errno syscall.Errno
}

func (e *noSpaceError) Unwrap() []error { return []error{e.error, e.errno} }

// withErrno makes errors.Is recognize a full disk. Raft and bbolt pass on only the text of an error.
func withErrno(err error) error {
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} {
		if strings.Contains(err.Error(), errno.Error()) {
			return &noSpaceError{err, errno}
		}
	}
	return err
}

// IdentityError means that the directory belongs to another node or to none, or that its node is
// not a member of the quorum.
type IdentityError struct{ Dir, Want, Have string }

func (e *IdentityError) Error() string {
	if e.Want == "" {
		return fmt.Sprintf("metadata log %s: the directory does not belong to any cluster yet", e.Dir)
	}
	if e.Have == "" {
		return fmt.Sprintf("metadata log %s: this broker (Raft server %s) is not a member of the metadata quorum",
			e.Dir, e.Want)
	}
	return fmt.Sprintf("metadata log %s belongs to Raft server %s, but this broker's id is %s", e.Dir, e.Have, e.Want)
}

// LockedError means that another process has the log open.
type LockedError struct{ Path string }

func (e *LockedError) Error() string { return fmt.Sprintf("%s is in use by another process", e.Path) }

// StallError means that a write to the log has exceeded its time limit.
type StallError struct {
	Path  string
	After time.Duration
}

func (e *StallError) Error() string {
	return fmt.Sprintf("write to the metadata log %s did not complete within %s", e.Path, e.After)
}

// ShutdownTimeoutError means that Raft did not stop in time, most likely because the disk hangs.
type ShutdownTimeoutError struct {
	Dir   string
	After time.Duration
}

func (e *ShutdownTimeoutError) Error() string {
	return fmt.Sprintf("the metadata log in %s did not shut down within %s", e.Dir, e.After)
}

// NotLeaderError means that another node leads, so that this one cannot propose. Nothing was proposed.
type NotLeaderError struct{ Leader metadata.BrokerID }

func (e *NotLeaderError) Error() string {
	if e.Leader == metadata.NoBroker {
		return "not the leader of the metadata log"
	}
	return fmt.Sprintf("not the leader of the metadata log; the leader is broker %d", e.Leader)
}

// UnknownOutcomeError means that a proposal was made and its outcome is not known: it may still be applied. Look at the image
// before proposing again.
type UnknownOutcomeError struct{ Err error }

func (e *UnknownOutcomeError) Error() string {
	return "the outcome of the metadata change is unknown, and it may still be applied: " + e.Err.Error()
}

func (e *UnknownOutcomeError) Unwrap() error { return e.Err }

// StoppedError means that this node has stopped its quorum.
type StoppedError struct{}

func (e *StoppedError) Error() string { return "the metadata log is closed" }

// BusyError means that a proposal was rejected because too many proposals are queued.
type BusyError struct{ Waiting int }

func (e *BusyError) Error() string {
	return fmt.Sprintf("too many pending metadata changes: %d are already queued", e.Waiting)
}

// NotSentError means that the proposal never reached the leader.
type NotSentError struct{ Err error }

func (e *NotSentError) Error() string {
	return "the metadata change was not sent to the controller: " + e.Err.Error()
}

func (e *NotSentError) Unwrap() error { return e.Err }

// MembershipError means that a change of the quorum's members was rejected.
type MembershipError struct {
	Server string
	Err    error
}

func (e *MembershipError) Error() string {
	return fmt.Sprintf("cannot change the role of Raft server %s in the metadata quorum: %v", e.Server, e.Err)
}

func (e *MembershipError) Unwrap() error { return e.Err }

// RemovedError means that this server was removed from the quorum.
type RemovedError struct{ Server string }

func (e *RemovedError) Error() string {
	return fmt.Sprintf("this broker was removed from its cluster (its Raft server id was %s). To add it back, %s",
		e.Server, RejoinAdvice)
}

// RejoinAdvice is the advice for a broker whose copy of the metadata cannot be used. The advice keeps the
// broker's partition logs, which may be the only copies of their records.
const RejoinAdvice = "move raft/ and cluster.json out of the broker's --data directory, keep its partition logs, and " +
	"restart it with the same id so that it rejoins"

// StaleGenerationError means that the cluster was recovered from a lost quorum, and one of two connecting
// nodes was not part of that recovery.
type StaleGenerationError struct{ Own, Peer uint64 }

func (e *StaleGenerationError) Error() string {
	if e.Own < e.Peer {
		return fmt.Sprintf("this broker's metadata is obsolete because `kctl cluster recover` was run on another "+
			"broker: the cluster is at recovery generation %d, but this broker is at %d. To fix this, %s. If the "+
			"recovered cluster has also lost a majority of its voters, run `kctl cluster recover` again",
			e.Peer, e.Own, RejoinAdvice)
	}
	return fmt.Sprintf("the peer's metadata is obsolete because `kctl cluster recover` was run on another broker: "+
		"the peer is at recovery generation %d, but the cluster is at %d. On the peer, %s",
		e.Peer, e.Own, RejoinAdvice)
}
