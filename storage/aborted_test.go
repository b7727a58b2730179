package storage

// Aborted is AbortedTxns for tests in which it cannot fail: an error shows as a log that refuses everything.
func (l *Log) Aborted(from, before int64) []AbortedTxn {
	all, err := l.AbortedTxns(from, before)
	if err != nil {
		l.health.refuse(err)
	}
	return all
}
