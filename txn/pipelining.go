package txn

import "github.com/karstlog/karst/cluster/metadata"

// A producer that runs one transaction after another would wait for two entries of the metadata
// log: one that completes its last transaction, and one that begins the next. The two commands can
// share an entry, if the second names the revision that the first is going to make.
//
// A revision is the index of the entry that made it, but rises with every change. So two changes in
// one entry put it one ahead of the log. It must never be further ahead: the revision of an open
// transaction tells a leader whether that began before a power failure; see PartitionsToSync.

// BeginNext returns the command that adds partitions to the producer's next transaction, in the
// same entry as complete. im is the image before that entry, and index is the entry's. It returns
// nil if the partitions must be added later. The command is refused if the entry gets another index.
func (r Rules) BeginNext(im *metadata.Image, index uint64, complete metadata.CompleteTxn, q AddRequest) metadata.Command {
	t, err := im.TxnAfterComplete(index, complete)
	if err != nil || t.Revision > index {
		return nil
	}
	d, _ := r.Add(t, q) // a refusal has no command, and the request is decided again
	return d.Command
}

// RevisionIsAheadOfLog reports whether another entry must pass before BeginNext can follow t.
func RevisionIsAheadOfLog(im *metadata.Image, t *metadata.Txn) bool { return t.Revision > im.Index() }
