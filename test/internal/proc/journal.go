package proc

import (
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/inspect"
)

// AwaitJournal calls write, which produces a record to this broker, until the journal of its log
// directory is in use. A broker prepares the journal only after the first record.
func (b *Broker) AwaitJournal(write func()) {
	b.Await("use its journal", func() bool {
		write()
		return b.Metric("karst_storage_journal_bytes") > 0
	})
}

// ReplayJournal replays and removes the journal of a killed broker. Otherwise the next start would
// undo a test's changes to the newest records in the segments.
func (b *Broker) ReplayJournal() {
	if err := inspect.ReplayJournal(vfs.OS(), b.LogDir()); err != nil {
		b.t.Fatal(err)
	}
}
