package taskhealth

// Kind is a category of background tasks. Its value is a metric label, and must not change between
// releases.
type Kind string

// The kinds of background tasks.
const (
	KindGroupCoordinator Kind = "group-coordinator"
	KindShareCoordinator Kind = "share-coordinator"
	KindTxnCoordinator   Kind = "transaction-coordinator"
	KindTxnMarkers       Kind = "transaction-markers"
	KindSchemaRegistry   Kind = "schema-registry"
	KindGroupWrites      Kind = "group-writes"
	KindDeadLetters      Kind = "dead-letters"
	KindReads            Kind = "reads"
	KindLostRecords      Kind = "lost-records"
	KindReplication      Kind = "replication"
	KindReplicaMoves     Kind = "moves"
	KindSyncs            Kind = "syncs"
	KindCheckpoints      Kind = "checkpoints"
	KindCompaction       Kind = "compaction"
	KindRetention        Kind = "retention"
	KindScrubber         Kind = "scrubber"
	KindUploads          Kind = "uploads"
	KindArchiveReads     Kind = "archive-reads"
	KindBackups          Kind = "backups"
	KindArchiveGC        Kind = "sweep"
	KindMirrors          Kind = "mirrors"
	KindAuditLog         Kind = "audit-log"
	KindEventHistory     Kind = "history"
	KindCertificates     Kind = "certificates"
	KindKeyReload        Kind = "keys"
	KindController       Kind = "controller"
	KindInitialSetup     Kind = "setup"
	KindMemory           Kind = "memory"

	KindRegistrySpace  Kind = "registry-space"
	KindStoreHeartbeat Kind = "signs-of-life"
	KindNotifications  Kind = "notifications"

	// These two kinds are reported while idle transactional ids or producers are being evicted
	// early. For KindTxnIDEviction, Task.Name is a pattern of ids.
	KindTxnIDEviction    Kind = "transactional-ids"
	KindProducerEviction Kind = "producers"
)

// Kinds lists all kinds of tasks.
func Kinds() []Kind {
	return []Kind{
		KindGroupCoordinator, KindShareCoordinator, KindTxnCoordinator, KindTxnMarkers, KindSchemaRegistry,
		KindDeadLetters, KindReads, KindReplication, KindReplicaMoves, KindSyncs, KindEventHistory,
		KindCheckpoints, KindCompaction, KindRetention, KindScrubber, KindUploads, KindArchiveReads,
		KindLostRecords, KindBackups, KindArchiveGC, KindMirrors, KindAuditLog,
		KindCertificates, KindKeyReload, KindController, KindInitialSetup, KindMemory, KindRegistrySpace,
		KindStoreHeartbeat, KindNotifications, KindGroupWrites, KindTxnIDEviction, KindProducerEviction,
	}
}

// TopicDetailError is an error that has a more detailed message, which names topics or objects that
// belong to them. Its Error method names no topics, because ACLs may hide them from the user.
type TopicDetailError interface {
	error
	TextFor(sees func(topic string) bool) string
}

// FailureSummary describes the failures of one Kind: the oldest failure, and the number of
// failures.
type FailureSummary struct {
	Failure
	Count int
}

// FailureSummaries returns a FailureSummary for each Kind that has failures.
func (t *Tracker) FailureSummaries() (out []FailureSummary) {
	at := map[Kind]int{}
	for _, f := range t.Failures() {
		if _, seen := at[f.Kind]; !seen {
			at[f.Kind] = len(out)
			out = append(out, FailureSummary{Failure: f})
		}
		out[at[f.Kind]].Count++
	}
	return out
}
