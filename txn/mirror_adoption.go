package txn

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// AbortsForAdoptedTopics returns the commands that abort the transactions which were open when a
// mirror adopted one of their topics. From then on the mirror's source determines the content of
// that topic, and the failover to that cluster has aborted those transactions. A commit here would
// succeed without making any record visible.
//
// A transaction that began later stays open: it has written nothing to the mirror topic, and its
// producer may be waiting for the cutover.
func AbortsForAdoptedTopics(im *metadata.Image, nowMillis int64) (aborts []metadata.Command) {
	if metadata.MirrorsOf(im).Len() == 0 {
		return nil
	}
	for t := range im.ActiveTxns() {
		adoptedSince := func(p metadata.TxnPartition) bool { return adoptedMillis(im, p) > t.StartedMillis }
		if t.State == metadata.TxnOngoing && slices.ContainsFunc(t.Partitions, adoptedSince) {
			aborts = append(aborts, AbortCommand(t, nowMillis))
		}
	}
	return aborts
}

// adoptedMillis returns when a partition's topic was adopted by the mirror that currently writes to
// it, or 0 if there is no such mirror.
func adoptedMillis(im *metadata.Image, p metadata.TxnPartition) int64 {
	topic, exists := im.TopicByID(p.Topic)
	if !exists {
		return 0
	}
	if _, mt, ok := metadata.MirrorsOf(im).ForTopic(topic); ok && !mt.State.MirroringEnded() {
		return mt.Adopted.Millis
	}
	return 0
}
