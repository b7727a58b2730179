package replication

// LogTailVerification records whether the end of a replica's log has been compared with another
// replica's since the broker started. Log recovery cannot detect a file that was truncated exactly
// between two batches; only such a comparison can. A clean shutdown is no guarantee, because the
// file may have been truncated before the previous startup.
//
// A LogTailVerification persists across leader epochs. The zero value is verified.
type LogTailVerification struct {
	unverified bool
	led        bool     // the replica has led since it last followed
	inherited  EpochEnd // if led is set: the log's last epoch and end before the replica's own appends
}

// UnverifiedLogTail returns the LogTailVerification of a log that was found at startup, or was
// recreated empty.
func UnverifiedLogTail() LogTailVerification { return LogTailVerification{unverified: true} }

// Verified reports whether it is known that no records are missing at the end of the log.
func (t LogTailVerification) Verified() bool { return !t.unverified }

// beginLeadership records where the log ends when a leadership begins.
func (t *LogTailVerification) beginLeadership(log EpochEnd) {
	if t.unverified && !t.led {
		t.led, t.inherited = true, log
	}
}

// shorterThan reports whether the log that this replica had before it led is shorter than the log
// of the follower that sent q. It compares the last epochs, and then the end offsets.
func (t LogTailVerification) shorterThan(q FetchRequest) bool {
	return t.led && (q.LastEpoch > t.inherited.Epoch || q.LastEpoch == t.inherited.Epoch && q.From > t.inherited.End)
}

// CaughtUp reports whether no records are missing at the end of the log after an ActionAppend that
// wrote the given number of bytes: the log has reached the leader's high watermark, and has all
// records of earlier leader epochs.
func (f *Follower) CaughtUp(a FollowerAction, bytes int, log LogState) bool {
	return log.End >= a.HighWatermark && (bytes == 0 || log.LastEpoch == f.Epoch)
}

// VerifyTailIfCaughtUp marks the log's tail as verified if the log has caught up.
func (f *Follower) VerifyTailIfCaughtUp(a FollowerAction, bytes int, log LogState, tail *LogTailVerification) {
	if f.CaughtUp(a, bytes, log) {
		*tail = LogTailVerification{}
	}
}
