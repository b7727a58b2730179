package quorum

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// Generation returns a number that rises with each recovery of the cluster from a lost quorum.
// Brokers compare it in their handshake. It is 0 before the first entry, then 1, and each Recover
// raises it. Snapshots carry it, because a recovered server always sends new members a snapshot
// first.
func (q *Quorum) Generation() uint64 { return q.machine.generation.Load() }

// CheckGeneration compares a peer's generation with this node's. When the peer's is newer, the cluster was recovered from a lost
// quorum without this node, which must then stop (*FencedError, also from Run): its state belongs to a cluster that no longer
// exists. An older peer is refused.
func (q *Quorum) CheckGeneration(peer uint64) error {
	own := q.Generation()
	if own == peer || own == 0 || peer == 0 {
		return nil
	}
	err := &FencedError{Own: own, Peer: peer}
	if peer > own {
		q.fail(err)
	}
	return err
}

// Existing returns the server that a directory belongs to; false when it belongs to none yet.
func Existing(dir string) (Server, bool, error) {
	path := filepath.Join(dir, serverIDName)
	b, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return Server{}, false, nil
	}
	if err != nil {
		return Server{}, false, err
	}
	id := strings.TrimSpace(string(b))
	broker, ok := parseServerID(id)
	if !ok {
		return Server{}, false, &DamageError{Path: path, Err: fmt.Errorf(
			"%q is not a server id of the metadata quorum", id)}
	}
	return Server{ID: id, Broker: broker}, true, nil
}

// Recovery describes the result of Recover.
type Recovery struct {
	Server     Server   // the only voter after the recovery
	GivenUp    []Server // the other members: their directories must not take part again
	Generation uint64   // the cluster's generation after the recovery
	Index      uint64   // index of the last log entry that is kept
	Brokers    int      // number of brokers in the recovered metadata
	Topics     int
	ClusterID  uuid.UUID
	// ReleasesStore says that the cluster gives up its ownership of its object store, because the
	// archive pointers in the metadata may be out of date. The cluster then neither uploads nor
	// deletes objects until it has taken ownership again.
	ReleasesStore bool
}

// Recover makes the server of a directory the only member of its quorum, when too many of the
// others are lost for good. No process may have the directory open (*LockedError). All entries in
// its log count as committed, even those that were not. Entries that only the lost servers had are
// gone. The raised generation keeps the other members, should they come back, from taking part:
// they must join again without their metadata. If dry is set, nothing is changed.
func Recover(dir string, dry bool) (Recovery, error) {
	server, ok, err := Existing(dir)
	if err != nil {
		return Recovery{}, err
	}
	if !ok {
		return Recovery{}, &IdentityError{Dir: dir}
	}
	q, err := Open(Options{Dir: dir, LocalID: server.Broker, readOnly: dry})
	if err != nil {
		return Recovery{}, err
	}
	r, err := q.recover(server, dry)
	return r, errors.Join(err, q.Close())
}

func (q *Quorum) recover(server Server, dry bool) (Recovery, error) {
	if err := q.replayAll(); err != nil {
		return Recovery{}, err
	}
	im := q.Image()
	r := Recovery{
		Server: server, Generation: q.Generation() + 1, Index: q.machine.index,
		Brokers: len(im.Brokers()), Topics: im.TopicCount(), ClusterID: im.ClusterID(),
	}
	servers, _ := q.Servers()
	for _, s := range servers {
		if s.ID != server.ID {
			r.GivenUp = append(r.GivenUp, s)
		}
	}
	r.ReleasesStore = metadata.ArchivesOf(im).Claim().State != metadata.ClaimNone
	if dry {
		return r, nil
	}
	if r.ReleasesStore {
		released, _, err := im.Apply(im.Index(), metadata.ReleaseClaim{})
		if err != nil {
			return r, err
		}
		q.machine.image.Store(released)
	}
	q.machine.generation.Store(r.Generation)
	// Raft replays the log, which this machine skips as already applied, and takes a snapshot.
	err := raft.RecoverCluster(q.config(nil), replayedMachine{q.machine}, q.log, q.stable, q.snaps, loopback(q.serverID), raft.Configuration{
		Servers: []raft.Server{{Suffrage: raft.Voter, ID: q.serverID, Address: raft.ServerAddress(q.serverID)}},
	})
	if err != nil {
		return r, fmt.Errorf("recover %s: %w", q.o.Dir, err)
	}
	return r, nil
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
type replayedMachine struct{ *machine }

// Restore implements raft.FSM.
func (replayedMachine) Restore(r io.ReadCloser) error { return r.Close() }

// parseServerID returns the broker of a server id.
func parseServerID(id string) (metadata.BrokerID, bool) {
	broker, ok := nodeOf(raft.ServerID(id))
	_, dir, _ := strings.Cut(id, "-")
	return broker, ok && dir != ""
}
