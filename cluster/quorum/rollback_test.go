package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
)

// restorable is a quorum in a synctest bubble whose directories can be copied and restored.
type restorable struct {
	*testQuorum
	applied    map[metadata.BrokerID]LogPosition
	rejectedBy atomic.Int32 // the broker that has rejected a leader
	tune       func(*Quorum)
}

func beginRestorable(t *testing.T, nodes int, tune func(*Quorum)) *restorable {
	r := &restorable{testQuorum: begin(t, quorumConfig{nodes: nodes, disk: true, pipes: true, tune: tune}), tune: tune}
	r.applied = map[metadata.BrokerID]LogPosition{}
	r.add(0, 1)
	return r
}

// add creates topics, each in an entry of its own.
func (r *restorable) add(from, to int) {
	for n := from; n < to; n++ {
		r.leader().create(r.t, n, n+1)
	}
	r.awaitSameImage()
	time.Sleep(time.Second)
}

func (r *restorable) down(ids ...metadata.BrokerID) {
	for _, id := range ids {
		r.isolate(id, true) // so that no leadership transfer raises the term
	}
	for _, id := range ids {
		m := r.node(id)
		r.kill(m)
		r.applied[id] = m.AppliedPosition()
	}
	for _, id := range ids {
		r.isolate(id, false)
	}
}

func (r *restorable) up(ids ...metadata.BrokerID) {
	for _, id := range ids {
		r.start(id, Options{Applied: r.applied[id], OnRollback: func(id metadata.BrokerID) { r.rejectedBy.Store(int32(id)) }},
			r.tune)
	}
}

// copyDisks copies the nodes' directories, and returns a function that restores the copies.
func (r *restorable) copyDisks(ids ...metadata.BrokerID) (restore func()) {
	dirs, applied := map[metadata.BrokerID]string{}, map[metadata.BrokerID]LogPosition{}
	for _, id := range ids {
		dirs[id], applied[id] = r.node(id).copyAsKilled(r.t), r.node(id).AppliedPosition()
	}
	return func() {
		for id, dir := range dirs {
			r.dirs[id-1], r.applied[id] = dir, applied[id]
		}
	}
}

func keepFewEntries(q *Quorum) { q.tune = func(c *raft.Config) { c.TrailingLogs = 0 } }

func takeSnapshots(t *testing.T, of ...*member) {
	for _, m := range of {
		if err := m.node.Load().Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestNewestLogWinsElectionInAnyStartOrder(t *testing.T) {
	for _, older := range [][]metadata.BrokerID{{2, 3}, {2, 3, 4, 5}} {
		for _, late := range []time.Duration{0, 2 * time.Second, FirstElectionWait - time.Second} {
			synctest.Test(t, func(t *testing.T) {
				r := beginRestorable(t, len(older)+1, nil)
				restore := r.copyDisks(older...)
				r.add(1, 3)
				r.down(append(older, 1)...)
				restore()
				r.up(older...)
				time.Sleep(late)
				r.up(1)
				time.Sleep(3 * electionTimeout) // a complete set of voters does not wait
				if !r.node(1).IsLeader() {
					t.Fatalf("the newest log came %s after %v, and does not lead", late, older)
				}
				r.awaitSameImage()
			})
		}
	}
}

func TestMajorityWaitsOnlyBrieflyForTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := beginRestorable(t, 3, nil)
		r.down(1, 2, 3)
		r.up(2)
		time.Sleep(time.Minute) // alone, it has not begun to wait
		r.up(3)
		began := time.Now()
		r.leader()
		if took := time.Since(began); took < FirstElectionWait || took > FirstElectionWait+3*electionTimeout {
			t.Errorf("the election took %s", took)
		}
	})
}

func TestServerStopsAndKeepsEntryLostInRollback(t *testing.T) {
	// The lost history has had that many elections, so its term is lower, the same, or higher.
	for elections := range 3 {
		for _, c := range []struct {
			since            int // entries of the restored servers; the lost history has 10
			running, trimmed bool
		}{{since: 1}, {since: 20}, {since: 20, running: true}, {since: 1, trimmed: true}} {
			if c.trimmed && elections == 2 {
				continue // nothing can be compared, so the newer log wins, and the others stop
			}
			t.Run(fmt.Sprintf("%d elections %+v", elections, c), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := beginRestorable(t, 3, keepFewEntries)
					restore := r.copyDisks(1, 3)
					for range elections {
						if err := r.leader().TransferLeadership(t.Context()); err != nil {
							t.Fatal(err)
						}
						time.Sleep(time.Second)
					}
					r.add(1, 11)
					if c.trimmed {
						takeSnapshots(t, r.node(2))
					}
					r.down(1, 3)
					if !c.running {
						r.down(2)
					}
					r.isolate(2, true)
					restore()
					r.up(1, 3)
					time.Sleep(2 * FirstElectionWait)
					for n := range c.since {
						r.node(1).create(t, 100+n, 101+n)
					}
					term := r.node(1).Term()
					r.isolate(2, false)
					if !c.running {
						r.up(2)
					}
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					passed := r.node(2).Barrier(ctx) == nil
					if err := r.node(2).stop(); passed || !errors.As(err, new(*RollbackError)) {
						t.Fatalf("passed the barrier: %v; ends with %v", passed, err)
					}
					if kept, err := Recover(r.dirs[1], RecoverOptions{DryRun: true}); err != nil || kept.Topics != 11 {
						t.Errorf("it has kept %+v, %v", kept, err)
					}
					if r.node(1).Term() != term || !c.trimmed && r.rejectedBy.Load() != 2 {
						t.Errorf("the others went from term %d to %d, and know of %d", term, r.node(1).Term(), r.rejectedBy.Load())
					}
				})
			})
		}
	}
}

// The stored position of the applied entry may be old, and either log may have been trimmed.
func TestNormalRestartIsNotMistakenForRollback(t *testing.T) {
	for variant := range 16 {
		oldNote, ownTrimmed, theirsTrimmed, higherTerm := variant&1 != 0, variant&2 != 0, variant&4 != 0, variant&8 != 0
		t.Run(fmt.Sprint(variant), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := beginRestorable(t, 3, keepFewEntries)
				m := r.leader()
				note := m.AppliedPosition()
				r.add(1, 3)
				if theirsTrimmed {
					takeSnapshots(t, r.followers()...)
				}
				if ownTrimmed {
					takeSnapshots(t, m)
				}
				topics := 4
				if variant == 1 {
					topics = 80 // more than one request holds
				}
				r.add(3, topics)
				r.isolate(m.id, true)
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
				defer cancel()
				if m.Propose(ctx, topic(999)) == nil {
					t.Fatal("a leader commits alone")
				}
				if higherTerm {
					_ = m.stable.SetUint64(termKey, 50)
				}
				r.down(m.id)
				r.add(100, 102)
				if oldNote {
					r.applied[m.id] = note
				}
				r.up(m.id)
				time.Sleep(2 * FirstElectionWait)
				r.add(102, 103)
				if m = r.node(m.id); m.CheckForRollback() != nil || m.Image().TopicCount() != topics+3 {
					t.Errorf("it has %d topics: %v", m.Image().TopicCount(), m.CheckForRollback())
				}
				m.mustStop(t)
			})
		})
	}
}

func TestSingleServerDetectsRolledBackLog(t *testing.T) {
	r := start(t, Options{Dir: t.TempDir()})
	r.create(t, 0, 1)
	older := r.copyAsKilled(t)
	for n := range 3 {
		r.create(t, 1+n, 2+n)
	}
	r.mustStop(t)
	// Each startup adds entries, so the older log also reaches the applied index.
	for _, dir := range []string{r.o.Dir, older, older, older} {
		again := start(t, Options{Dir: dir, Applied: r.AppliedPosition()})
		err := errors.Join(again.Barrier(t.Context()), again.CheckForRollback())
		if errors.As(err, new(*RollbackError)) != (dir == older) {
			t.Errorf("older: %v; got %v", dir == older, err)
		}
		again.mustStop(t)
	}
}

// Until it is restarted, Raft still counts entries that a snapshot has replaced.
func TestServerWithLongUncommittedTailInstallsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := beginRestorable(t, 3, keepFewEntries)
		m := r.leader()
		last := m.AppliedPosition()
		r.down(m.id)
		q, err := Open(Options{Dir: m.o.Dir, LocalID: m.id})
		for i := uint64(1); i <= 20 && err == nil; i++ {
			err = q.log.StoreLog(&raft.Log{Index: last.Index + i, Term: last.Term, Type: raft.LogNoop})
		}
		if err != nil || q.Close() != nil {
			t.Fatal(err)
		}
		r.add(1, 3)
		takeSnapshots(t, r.all()...)
		r.add(3, 4)
		r.up(m.id)
		r.add(4, 5)
	})
}
