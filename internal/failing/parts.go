package failing

// Part is a kind of background work. Its text is a metric label, and must not change between
// releases.
type Part string

// The kinds of background work.
const (
	Groups       Part = "group-coordinator"
	ShareGroups  Part = "share-coordinator"
	Transactions Part = "transaction-coordinator"
	Markers      Part = "transaction-markers"
	Registry     Part = "schema-registry"
	GroupWrites  Part = "group-writes"
	DeadLetters  Part = "dead-letters"
	Reads        Part = "reads"
	LostRecords  Part = "lost-records"
	Replication  Part = "replication"
	Moves        Part = "moves"
	Syncs        Part = "syncs"
	Checkpoints  Part = "checkpoints"
	Compaction   Part = "compaction"
	Retention    Part = "retention"
	Scrubber     Part = "scrubber"
	Uploads      Part = "uploads"
	ArchiveReads Part = "archive-reads"
	Backups      Part = "backups"
	Sweep        Part = "sweep"
	Mirrors      Part = "mirrors"
	Audit        Part = "audit-log"
	History      Part = "history"
	Certificates Part = "certificates"
	Keys         Part = "keys"
	Controller   Part = "controller"
	Setup        Part = "setup"
	Memory       Part = "memory"

	RegistrySpace Part = "registry-space"
	Signs         Part = "signs-of-life"
	Notifications Part = "notifications"

	// These are reported while idle ones are dropped early. The Work.Name of TxnIDs is a pattern of ids.
	TxnIDs    Part = "transactional-ids"
	Producers Part = "producers"
)

// Parts lists all parts.
func Parts() []Part {
	return []Part{
		Groups, ShareGroups, Transactions, Markers, Registry, DeadLetters, Reads, Replication, Moves, Syncs, History,
		Checkpoints, Compaction, Retention, Scrubber, Uploads, ArchiveReads, LostRecords, Backups, Sweep, Mirrors, Audit,
		Certificates, Keys, Controller, Setup, Memory, RegistrySpace, Signs, Notifications, GroupWrites, TxnIDs, Producers,
	}
}

// NamesTopics is an error with a longer text that names topics, or what belongs to them. Its Error
// names none, because ACLs may hide them from the reader.
type NamesTopics interface {
	error
	TextFor(sees func(topic string) bool) string
}

// Summary is the failures of one Part: the oldest, and how many there are.
type Summary struct {
	Failure
	Count int
}

// Summaries sums up Failures for each kind of work that has any.
func (t *Tracker) Summaries() (out []Summary) {
	at := map[Part]int{}
	for _, f := range t.Failures() {
		if _, seen := at[f.Part]; !seen {
			at[f.Part] = len(out)
			out = append(out, Summary{Failure: f})
		}
		out[at[f.Part]].Count++
	}
	return out
}
