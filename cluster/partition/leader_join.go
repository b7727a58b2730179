package partition

// A follower copies hours of records in seconds, and holds the last of them only in its page cache. Once it
// is in the ISR, a reassignment deletes the old replica and transactions forget their decisions. A power
// cut would then take records that had been on a disk for long. So a follower joins only when it has synced
// what the leader had synced at the moment it caught up. A target that kept moving could starve it.

// noteMustSync sets a follower's target when it reaches the high watermark, and clears it once it is a
// member.
func (l *Leader) noteMustSync(f *follower, leaderSynced int64) {
	switch {
	case f.committed:
		f.mustSync = 0
	case f.counted >= l.hw && (f.mustSync == 0 || !f.mayJoin):
		f.mustSync = min(leaderSynced, f.end)
	}
}

// syncedToJoin is also true for followers of older releases, which do not report their syncs.
func (f *follower) syncedToJoin() bool { return f.synced < 0 || f.synced >= f.mustSync }
