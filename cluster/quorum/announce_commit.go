package quorum

import (
	"github.com/hashicorp/raft"
)

// Raft sends one request at a time to a follower. If it also sent the empty requests that only
// carry a new commit index, a new entry would often wait a round trip behind one of them. Raft also
// sends those requests only after Config.CommitTimeout, while a follower may have a client that is
// waiting for the commit.
//
// So the transport announces commits to followers itself, immediately and on a separate connection.
// To a follower, an announcement is a duplicate request from the same leader, which Raft tolerates.

// announce sends the commit index to the followers that have all entries but do not know that they
// are committed. The other followers receive it with their next entries.
func (t *transport) announce() {
	for _, id := range t.coalescer.beginAnnouncing() {
		t.announcers.Go(func() { // ends at its first failure, so at the latest when the streams are closed
			for {
				q, ok := t.coalescer.nextAnnouncement(id)
				if !ok {
					return
				}
				var a raft.AppendEntriesResponse
				var err error
				// A deposed leader must not announce, because its commit index may refer to its
				// successor's entries.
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

// nextAnnouncement returns the request that sends the latest commit index to a follower. If the
// follower needs none, it returns false and marks the announcement as finished.
func (q *coalescer) nextAnnouncement(id raft.ServerID) (raft.AppendEntriesRequest, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f, committed := q.mu.followers[id], q.committed()
	f.announcing = f.needsOnlyCommitIndex(q.last(), committed)
	r := f.acked
	// The follower would commit up to its own last entry, but its log is known to match the
	// leader's only up to PrevLogEntry.
	r.LeaderCommitIndex = min(committed, r.PrevLogEntry)
	return r, f.announcing
}

func (f *follower) needsOnlyCommitIndex(last, committed uint64) bool {
	return f.acked.Term != 0 && f.acked.PrevLogEntry >= last && f.acked.LeaderCommitIndex < min(committed, f.acked.PrevLogEntry)
}
