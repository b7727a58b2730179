package testkit

import "strings"

// IsDataLossLogLine reports whether a log line is one of the two errors that a follower logs about
// committed records: when it sets them aside, which raises a critical alert, and when it refuses
// to truncate them.
func IsDataLossLogLine(line string) bool {
	return strings.Contains(line, "committed records that the leader is missing") ||
		strings.Contains(line, "committed records that its leader lacks") // 0.7.0 and earlier
}

// HandoverTimeout is part of the warnings that a planned leader change may have lost records with
// acks=1.
const HandoverTimeout = "leadership handover timed out"
