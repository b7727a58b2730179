package kafkaimport

import (
	"encoding/json"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// stateFile holds the state in the data directory. Earlier releases ignore it.
const stateFile = "import.json"

// importState records the work that an import leaves for later startups. Without the state file,
// the broker looks at startup for the traces of an import by an earlier release.
type importState struct {
	// Unfinished is the digest of the import's plan. It is set from before the plan's first command
	// until the broker has registered.
	Unfinished string `json:"unfinished,omitempty"`
	// NextProducerID is the value that the cluster's producer id counter must reach before this
	// broker gives out a producer id.
	NextProducerID int64 `json:"next_producer_id,omitempty"`
	// ReleaseTxns indicates that Kafka's __transaction_state still holds transactional ids that
	// were imported.
	ReleaseTxns bool `json:"release_txns,omitempty"`
	// UnknownPolicy has the ids of the topics that an earlier release imported without their
	// cleanup and retention settings.
	UnknownPolicy []string `json:"unknown_policy,omitempty"`

	found bool // the file exists and is intact
}

func (o Options) statePath() string { return filepath.Join(o.Config.Data, stateFile) }

func (o Options) loadState() (s importState) {
	b, err := files.ReadIfExists(o.FS, o.statePath())
	if err != nil || json.Unmarshal(b, &s) != nil {
		return importState{}
	}
	s.found = true
	return s
}

func (o Options) saveState(s importState) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if string(b) == "{}" && !s.found { // the empty state is only an optimization, so a new broker skips the sync
		return files.WriteUnsynced(o.FS, o.statePath(), b)
	}
	return vfs.WriteAtomic(o.FS, o.statePath(), b)
}

// IsImportDone reports whether a broker has completed startup with this data directory, so that no
// import is pending.
func (o Options) IsImportDone() bool {
	s := o.loadState()
	return s.found && s.Unfinished == ""
}
