package proc

// AwaitJournal calls write, which produces a record to this broker, until the journal of its log
// directory is in use. A broker prepares the journal only after the first record.
func (b *Broker) AwaitJournal(write func()) {
	b.Await("use its journal", func() bool {
		write()
		return b.Metric("karst_storage_journal_bytes") > 0
	})
}
