package kctlmsg

import "strings"

// Is reports whether c, which a broker sent together with text, is the wanted cause.
//
// Karst 0.8.0 sends no causes and matches on the fragments below, so brokers must keep them in
// their messages. Once 0.8.0 is no longer supported, delete this file and compare causes with ==.
func (c Cause) Is(want Cause, text string) bool {
	if c != "" {
		return c == want
	}
	switch want {
	case CauseStoreUnclaimed:
		return strings.Contains(text, "run kctl store claim")
	case CauseTakeOverCancelled:
		return strings.Contains(text, "the take-over was cancelled")
	case CauseStoreThrottled:
		return strings.Contains(text, "the object store throttles requests")
	case CauseMetadataOlderThanLog:
		return strings.HasPrefix(text, "the metadata is older than the log")
	case CauseBatchTooLarge:
		return strings.Contains(text, "bytes exceeds the limit")
	case CauseOlderAtSource:
		return text == "the source has these records and older ones, so all are copied again"
	case CauseGroupSkipsRecords:
		return strings.HasPrefix(text, "has committed here and stays at offset")
	}
	return false
}
