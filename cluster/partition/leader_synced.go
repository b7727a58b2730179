package partition

// SyncedEnd returns the offset below which every replica that could become the leader has synced
// the log, so that a power cut of all of them loses nothing below it. The parameter own is the
// offset up to which the leader has synced.
//
// It is -1 while there are eligible replicas outside the ISR, whose disks are unknown.
func (l *Leader) SyncedEnd(own int64) int64 {
	if len(l.view.ELR) > 0 {
		return -1
	}
	end := min(own, l.hw)
	for i := range l.followers {
		if f := &l.followers[i]; f.committed || f.proposed {
			end = min(end, f.synced, f.end) // f.end is -1 until the follower's log was compared with the leader's
		}
	}
	return end
}

// FollowersSynced reports whether the followers in the ISR have synced the log up to end.
func (l *Leader) FollowersSynced(end int64) bool {
	for i := range l.followers {
		f := &l.followers[i]
		if (f.committed || f.proposed) && min(f.end, f.synced) < end {
			return false
		}
	}
	return true
}
