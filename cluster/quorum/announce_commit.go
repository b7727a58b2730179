package quorum

import (
	"github.com/hashicorp/raft"
)

// Raft sends one request at a time to a follower. If it sent those without entries, which only tell
// of a commit, a new entry would often wait a round trip behind one. And it sends them only after
// Config.CommitTimeout, while a follower may have a client that waits for the commit.
//
// So the transport tells followers of commits by itself, at once and on a connection of its own. To
// a follower that is a repeated request of the same leader, which Raft allows for.

// announce tells the followers that have all entries of a commit that they do not know. The others
// learn it with their next entries.
func (t *transport) announce() {
	for _, id := range t.coalescer.beginAnnouncing() {
		t.announcers.Go(func() { // it ends with its first failure, so at the latest when the streams are closed
			for {
				q, ok := t.coalescer.nextAnnouncement(id)
				if !ok {
					return
				}
				var a raft.AppendEntriesResponse
				var err error
				// A replaced leader's commit index may stand for its successor's entries.
				if t.leads(id, q.Term) {
					err = t.NetworkTransport.AppendEntries(id, raft.ServerAddress(id), &q, &a)
				}
				t.coalescer.recordResponse(id, &q, &a, err)
			}
		})
	}
}

// Close waits for the announcers. Raft calls it after its own goroutines have ended, and only those
// call announce.
func (t *transport) Close() error {
	defer t.announcers.Wait()
	return t.NetworkTransport.Close()
}

// beginAnnouncing returns the followers for which an announcement is due and none is under way.
func (q *coalescer) beginAnnouncing() (due []raft.ServerID) {
	last, committed := q.last(), q.committed()
	q.mu.Lock()
	defer q.mu.Unlock()
	for id, f := range q.mu.followers {
		if !f.announcing && f.needsOnlyCommitIndex(last, committed) {
			f.announcing = true
			due = append(due, id)
		}
	}
	return due
}

// nextAnnouncement returns the request that tells a follower of the last commit. It returns false,
// and ends the announcing, if the follower needs none.
func (q *coalescer) nextAnnouncement(id raft.ServerID) (raft.AppendEntriesRequest, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f, committed := q.mu.followers[id], q.committed()
	f.announcing = f.needsOnlyCommitIndex(q.last(), committed)
	r := f.acked
	// The follower commits up to its own last entry, which only this far is known to be the leader's.
	r.LeaderCommitIndex = min(committed, r.PrevLogEntry)
	return r, f.announcing
}

func (f *follower) needsOnlyCommitIndex(last, committed uint64) bool {
	return f.acked.Term != 0 && f.acked.PrevLogEntry >= last && f.acked.LeaderCommitIndex < min(committed, f.acked.PrevLogEntry)
}
