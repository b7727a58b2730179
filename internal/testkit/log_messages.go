package testkit

import "strings"

// IsDataLossLogLine reports whether a log line is one of the two errors that a follower logs about
// committed records that its leader is missing. The follower either quarantines those records,
// which raises a critical alert, or rejects their truncation.
func IsDataLossLogLine(line string) bool {
	return strings.Contains(line, "committed records that the leader is missing") ||
		strings.Contains(line, "committed records that its leader lacks") // 0.7.0 and earlier
}

// HandoverTimeout is a substring of the warnings that a planned leader change may have lost records
// written with acks=1.
const HandoverTimeout = "leadership handover timed out"
