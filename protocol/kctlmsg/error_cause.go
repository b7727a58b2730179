package kctlmsg

// Cause is a code that accompanies the text of an error or a reason, where the receiver must act on
// it and Kafka's error codes are not specific enough. Most errors have none.
type Cause string

// The causes. Brokers and kctl exchange these values, so they must not change.
const (
	// CauseStoreUnclaimed marks a problem that `kctl store claim` resolves.
	CauseStoreUnclaimed Cause = "store-unclaimed"
	// CauseTakeOverCancelled means that the cluster released its object store by cancelling a takeover.
	CauseTakeOverCancelled Cause = "take-over-cancelled"
	// CauseStoreThrottled means that the object store has throttled a request.
	CauseStoreThrottled Cause = "store-throttles"
	// CauseMetadataOlderThanLog means that a log has a newer leader epoch than the metadata.
	CauseMetadataOlderThanLog Cause = "metadata-older-than-log"
	// CauseBatchTooLarge means that a batch exceeds its size limit.
	CauseBatchTooLarge Cause = "batch-too-large"
	// CauseOlderAtSource marks a mirror recovery that loses nothing, because the source has all the
	// records that it removes.
	CauseOlderAtSource Cause = "older-at-source"
	// CauseGroupSkipsRecords means that a mirrored group's committed offset is ahead of its offset in
	// the source cluster.
	CauseGroupSkipsRecords Cause = "group-skips-records"
)
