package txn

import "github.com/karstlog/karst/cluster/metadata"

// Pipelining saves a round of consensus between consecutive transactions. A producer that runs one
// transaction after another would wait for two entries of the metadata log: one that completes its
// previous transaction, and one that begins the next. The two commands can share an entry, if the
// second specifies the revision that the first will create.
//
// A revision is the index of the entry that created it, but it increases with every change. So two
// changes in one entry put it one ahead of the log. It must never be further ahead, because a
// leader uses the revision of an open transaction to determine whether it began before a power
// loss; see PartitionsToSync.

// BeginNextTxn returns the command that adds partitions to the producer's next transaction, in the
// same entry as complete. im is the image before that entry, and index is the entry's index. It
// returns nil if the partitions must be added later. The command is rejected if the entry gets
// another index.
func (r StateMachine) BeginNextTxn(
	im *metadata.Image, index uint64, complete metadata.CompleteTxn, q AddPartitionsRequest,
) metadata.Command {
	t, err := im.TxnAfterComplete(index, complete)
	if err != nil || t.Revision > index {
		return nil
	}
	d, _ := r.AddPartitions(t, q) // an error leaves no command, and the request is decided again
	return d.Command
}

// RevisionIsAheadOfMetadataLog reports whether t's revision is ahead of the metadata log. Another
// entry must then be appended before BeginNextTxn can follow t.
func RevisionIsAheadOfMetadataLog(im *metadata.Image, t *metadata.Txn) bool {
	return t.Revision > im.Index()
}
