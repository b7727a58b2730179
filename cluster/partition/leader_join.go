package partition

// A follower copies hours of records in seconds, and holds the last of them only in its page cache.
// Once it is in the ISR, a reassignment deletes the old replica and the outcomes of completed
// transactions are dropped from the metadata. A power cut would then take records that had been on
// a disk for long. So a follower joins only when it has synced what the leader had synced at the
// moment it caught up. If that offset followed the leader's later syncs, the follower might never
// reach it.

// setSyncTargetForJoin sets the offset that a follower must sync to join the ISR, when the follower
// reaches the high watermark. It clears the offset once the follower is a member.
func (l *Leader) setSyncTargetForJoin(f *follower, leaderSynced int64) {
	switch {
	case f.committed:
		f.mustSync = 0
	case f.committable >= l.hw && (f.mustSync == 0 || !f.mayJoinISR):
		f.mustSync = min(leaderSynced, f.end)
	}
}

// syncedToJoin reports whether the follower has synced enough to join the ISR.
func (f *follower) syncedToJoin() bool { return f.synced >= f.mustSync }
