package partition

// SyncedEnd returns the offset below which every replica that could become the leader has synced
// the log, so that a power cut of all of them loses nothing below it. own is the leader's synced
// end.
//
// It is -1 while there are eligible replicas outside the ISR, whose disks are unknown. A follower
// of an older release reports its synced end only with karst.durability=fsync, and otherwise makes
// the result -1 too.
func (l *Leader) SyncedEnd(own int64) int64 {
	if len(l.view.ELR) > 0 {
		return -1
	}
	end := min(own, l.hw)
	for i := range l.followers {
		if f := &l.followers[i]; f.committed || f.proposed {
			end = min(end, f.synced, f.end) // f.end is -1 until its log was matched with this one
		}
	}
	return end
}

// FollowersSynced reports whether the followers in the ISR have synced the log up to end. Those of
// an older release, which do not report their syncs, are not waited for.
func (l *Leader) FollowersSynced(end int64) bool {
	for i := range l.followers {
		f := &l.followers[i]
		if (f.committed || f.proposed) && (f.end < end || f.synced >= 0 && f.synced < end) {
			return false
		}
	}
	return true
}
