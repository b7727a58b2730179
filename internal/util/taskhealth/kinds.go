package taskhealth

// Kind is a category of background tasks. Its value is a metric label, and must not change between
// releases.
type Kind string

// The kinds of background tasks.
const (
	GroupCoordinator Kind = "group-coordinator"
	ShareCoordinator Kind = "share-coordinator"
	TxnCoordinator   Kind = "transaction-coordinator"
	TxnMarkers       Kind = "transaction-markers"
	SchemaRegistry   Kind = "schema-registry"
	GroupWrites      Kind = "group-writes"
	DeadLetters      Kind = "dead-letters"
	Reads            Kind = "reads"
	LostRecords      Kind = "lost-records"
	Replication      Kind = "replication"
	ReplicaMoves     Kind = "moves"
	Syncs            Kind = "syncs"
	Checkpoints      Kind = "checkpoints"
	Compaction       Kind = "compaction"
	Retention        Kind = "retention"
	Scrubber         Kind = "scrubber"
	Uploads          Kind = "uploads"
	ArchiveReads     Kind = "archive-reads"
	Backups          Kind = "backups"
	ArchiveGC        Kind = "sweep"
	Mirrors          Kind = "mirrors"
	AuditLog         Kind = "audit-log"
	History          Kind = "history"
	Certificates     Kind = "certificates"
	KeyReload        Kind = "keys"
	Controller       Kind = "controller"
	InitialSetup     Kind = "setup"
	Memory           Kind = "memory"

	RegistrySpace  Kind = "registry-space"
	StoreHeartbeat Kind = "signs-of-life"
	Notifications  Kind = "notifications"

	// These two kinds are reported while idle transactional ids or producers are being evicted
	// early. For TxnIDs, Task.Name is a pattern of ids.
	TxnIDs    Kind = "transactional-ids"
	Producers Kind = "producers"
)

// Kinds lists all kinds of tasks.
func Kinds() []Kind {
	return []Kind{
		GroupCoordinator, ShareCoordinator, TxnCoordinator, TxnMarkers, SchemaRegistry, DeadLetters, Reads, Replication, ReplicaMoves, Syncs, History,
		Checkpoints, Compaction, Retention, Scrubber, Uploads, ArchiveReads, LostRecords, Backups, ArchiveGC, Mirrors, AuditLog,
		Certificates, KeyReload, Controller, InitialSetup, Memory, RegistrySpace, StoreHeartbeat, Notifications, GroupWrites, TxnIDs, Producers,
	}
}

// TopicDetailError is an error that has a more detailed message, which names topics or objects that
// belong to them. Its Error method names no topics, because ACLs may hide them from the user.
type TopicDetailError interface {
	error
	TextFor(sees func(topic string) bool) string
}

// Summary describes the failures of one Kind: the oldest failure, and the number of failures.
type Summary struct {
	Failure
	Count int
}

// Summaries returns a Summary for each Kind that has failures.
func (t *Tracker) Summaries() (out []Summary) {
	at := map[Kind]int{}
	for _, f := range t.Failures() {
		if _, seen := at[f.Kind]; !seen {
			at[f.Kind] = len(out)
			out = append(out, Summary{Failure: f})
		}
		out[at[f.Kind]].Count++
	}
	return out
}
