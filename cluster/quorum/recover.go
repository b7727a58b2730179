package quorum

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
)

// RecoveryGeneration returns a number that rises with each recovery of the cluster from a lost
// quorum. Brokers compare it in their handshake. It is 0 before the first entry, then 1, and each
// Recover raises it to the time in ms, so that two recoveries of the same disks differ. Snapshots
// carry it, because a recovered server always sends new members a snapshot first.
func (q *Quorum) RecoveryGeneration() uint64 { return q.machine.generation.Load() }

// CheckRecoveryGeneration compares a peer's generation with this node's. If the peer's is newer,
// the cluster was recovered from a lost quorum without this node. This node must then stop
// (*StaleGenerationError, also from Run), because its state belongs to a cluster that no longer
// exists. An older peer is rejected.
func (q *Quorum) CheckRecoveryGeneration(peer uint64) error {
	own := q.RecoveryGeneration()
	if own == peer || own == 0 || peer == 0 {
		return nil
	}
	err := &StaleGenerationError{Own: own, Peer: peer}
	if peer > own {
		q.fail(err)
	}
	return err
}

// ReadServerIdentity returns the Raft server that a directory belongs to, or false if it belongs to
// none yet.
func ReadServerIdentity(dir string) (Server, bool, error) {
	path := filepath.Join(dir, serverIDName)
	f, err := readServerID(vfs.OS(), dir)
	if errors.Is(err, os.ErrNotExist) {
		return Server{}, false, nil
	}
	if err != nil {
		return Server{}, false, err
	}
	id := f.id
	broker, ok := parseServerID(id)
	if !ok {
		return Server{}, false, &CorruptionError{Path: path, Err: fmt.Errorf("invalid Raft server id %q", id)}
	}
	return Server{ID: id, Broker: broker}, true, nil
}

// RecoverResult describes the result of Recover.
type RecoverResult struct {
	Server     Server   // the only voter after the recovery
	Abandoned  []Server // the other members, whose directories must not rejoin
	Generation uint64   // the cluster's generation after the recovery
	Index      uint64   // index of the last entry with commands; a failed startup adds no such entry
	Brokers    int      // number of brokers in the recovered metadata
	Topics     int
	ClusterID  uuid.UUID
	// LastChange is when the metadata last changed, by the leader's clock; zero if unknown.
	LastChange time.Time
	// ReleasesStore indicates that the cluster releases its ownership of its object store, because
	// the archive pointers in the metadata may be out of date. The cluster then neither uploads nor
	// deletes objects until it has taken ownership again.
	ReleasesStore bool
}

// RecoverOptions configures Recover.
type RecoverOptions struct {
	DryRun bool // nothing is changed
	Now    time.Time
	Random float64 // from 0 to 1
	// Generation and EpochLead describe numbers that are known from outside the metadata log to be
	// in use, and that the recovery must exceed. Generation is such a generation. EpochLead is how
	// far the leader epoch in some partition log exceeds that in the metadata.
	Generation uint64
	EpochLead  metadata.LeaderEpoch
}

// termGap is how many Raft terms a recovery skips. Transaction markers carry the term, and a
// partition log rejects a marker whose term is lower than the previous marker's.
const termGap = 100_000

// Recover makes the server of a directory the only member of its quorum, after too many of the
// others have been lost permanently. No process may have the directory open (*LockedError). All
// entries in its log count as committed, even those that were not. Entries that only the lost
// servers had are lost. The raised generation keeps the other members out if they return: they must
// rejoin without their metadata. The image becomes metadata.Image.AfterRecovery.
func Recover(dir string, o RecoverOptions) (RecoverResult, error) {
	server, ok, err := ReadServerIdentity(dir)
	if err != nil {
		return RecoverResult{}, err
	}
	if !ok {
		return RecoverResult{}, &IdentityError{Dir: dir}
	}
	q, err := Open(Options{Dir: dir, LocalID: server.Broker, readOnly: o.DryRun})
	if err != nil {
		return RecoverResult{}, err
	}
	r, err := q.recover(server, o)
	return r, errors.Join(err, q.Close())
}

func (q *Quorum) recover(server Server, o RecoverOptions) (RecoverResult, error) {
	if err := q.replayAll(); err != nil {
		return RecoverResult{}, err
	}
	im := q.Image()
	r := RecoverResult{
		Server: server, Index: im.Index(), LastChange: q.timeOf(im.Index()),
		Generation: max(q.RecoveryGeneration()+1, o.Generation+1, uint64(max(o.Now.UnixMilli(), 0))),
		Brokers:    len(im.Brokers()), Topics: im.TopicCount(), ClusterID: im.ClusterID(),
	}
	servers, _ := q.Servers()
	for _, s := range servers {
		if s.ID != server.ID {
			r.Abandoned = append(r.Abandoned, s)
		}
	}
	r.ReleasesStore = metadata.ArchivesOf(im).Ownership().State != metadata.OwnershipNone
	// The age counts from the oldest entry, because all brokers share that entry and a restart does
	// not change it.
	first, err := q.log.FirstIndex()
	if err != nil {
		return r, err
	}
	age := o.Now.Sub(q.timeOf(max(first, 2))) // the first configuration has no time
	im, err = im.AfterRecovery(metadata.RecoveryEpochJump(age, o.Random) + o.EpochLead)
	if err != nil || o.DryRun {
		return r, err
	}
	term, err := q.storedTerm()
	if err == nil {
		err = q.stable.SetUint64(termKey, term+termGap)
	}
	if err != nil {
		return r, err
	}
	q.machine.image.Store(im)
	q.machine.generation.Store(r.Generation)
	// Raft replays the log, which this machine skips as already applied, and takes a snapshot.
	err = raft.RecoverCluster(q.config(nil), replayedMachine{q.machine}, q.log, q.stable, q.snaps, loopback(q.serverID), raft.Configuration{
		Servers: []raft.Server{{Suffrage: raft.Voter, ID: q.serverID, Address: raft.ServerAddress(q.serverID)}},
	})
	if err != nil {
		return r, fmt.Errorf("recover %s: %w", q.o.Dir, err)
	}
	return r, nil
}

// timeOf returns when an entry was appended or, if it is gone, when the snapshot was stored.
func (q *Quorum) timeOf(index uint64) time.Time {
	var l raft.Log
	if q.log.GetLog(index, &l) == nil {
		return l.AppendedAt
	}
	name, _ := q.newestSnapshot() // Open has reported an error
	var term, last, ms int64
	if _, err := fmt.Sscanf(name, "%d-%d-%d", &term, &last, &ms); err != nil {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// replayAll applies the whole log, committed or not.
func (q *Quorum) replayAll() error {
	last, err := q.log.LastIndex()
	if err != nil {
		return err
	}
	for i := q.machine.index + 1; i <= last; i++ {
		var l raft.Log
		if err := q.log.GetLog(i, &l); errors.Is(err, raft.ErrLogNotFound) {
			continue // the snapshot covers this entry, and open has checked the later ones
		} else if err != nil {
			return err
		}
		q.machine.ApplyBatch([]*raft.Log{&l})
		if q.machine.failed != nil {
			return q.machine.failed
		}
	}
	return nil
}

// replayedMachine wraps a machine that has already applied the whole log, so that it ignores Raft's
// restore of a snapshot.
type replayedMachine struct{ *stateMachine }

// Restore implements raft.FSM.
func (replayedMachine) Restore(r io.ReadCloser) error { return r.Close() }

// parseServerID returns the broker of a server id.
func parseServerID(id string) (metadata.BrokerID, bool) {
	broker, ok := nodeOf(raft.ServerID(id))
	_, dir, _ := strings.Cut(id, "-")
	return broker, ok && dir != ""
}
