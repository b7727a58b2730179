package metadata

import (
	"fmt"
	"math"
	"time"
)

// Metadata that was restored from a disk, or taken from a broker that was behind, is missing the
// leader epochs, producer ids and producer epochs that the cluster assigned last. Logs and clients
// still have them, and replication and deduplication assume that they are unique. So a recovery
// skips far past all of them. No command can do that: the image is changed offline, and written as
// a snapshot.

const (
	// MinRecoveryEpochJump is the least by which a recovery raises every leader epoch. It is
	// several times the jump at the end of an ingest, which may also have been lost in the metadata
	// rollback.
	MinRecoveryEpochJump LeaderEpoch = 500_000
	// idsPerEpoch is how many producer ids a recovery skips for each leader epoch.
	idsPerEpoch = 100_000
	// maxRecoveryAge is the highest plausible age of metadata. A higher age means that the clock is
	// wrong.
	maxRecoveryAge = 5 * 365 * 24 * time.Hour
)

// RecoveryEpochJump returns by how much a recovery raises the leader epochs of metadata of the
// given age.
//
// The same disks may be recovered twice, and only the clock then distinguishes the second recovery
// from the first. So the jump grows with the age, faster than a partition changes its leader: by 17
// a second after a day, and by about 1 after a year. Linear growth that steep would overflow an
// int32. If the age is implausible because the clock is wrong, one is derived from random, which is
// between 0 and 1.
func RecoveryEpochJump(age time.Duration, random float64) LeaderEpoch {
	if age <= 0 || age > maxRecoveryAge {
		age = time.Duration(random * float64(30*24*time.Hour))
	}
	return MinRecoveryEpochJump + LeaderEpoch(10_000*math.Sqrt(age.Seconds()))
}

// AfterRecovery returns the image with which a cluster continues after a recovery. The cluster also
// releases its ownership of the object store, which may have newer records.
func (im *Image) AfterRecovery(jump LeaderEpoch) (*Image, error) {
	next := *im
	next.releaseStoreOwnership()
	highest := next.ingests.deletedEpoch
	next.changeTopics(func(*Topic) func(*Partition) bool {
		return func(p *Partition) bool {
			highest = max(highest, p.LeaderEpoch)
			p.LeaderEpoch += jump
			return true
		}
	})
	if jump < 0 || highest > math.MaxInt32-MinRecoveryEpochJump-jump {
		return nil, fmt.Errorf("cannot increase leader epoch %d by %d: the result is out of range. The increase is "+
			"derived from the system time, so check this machine's clock", highest, jump)
	}
	if next.security.FeatureInUse(FeatureIngest) {
		next.setIngestHistory(ingestHistory{next.ingests.localIDsBelow, next.ingests.deletedEpoch + jump})
	}
	next.takeProducerIDs(int64(jump) * idsPerEpoch)
	next.fenceAllTxns()
	return &next, nil
}

// takeProducerIDs advances the producer id counter by n, and returns the first of those ids.
func (im *Image) takeProducerIDs(n int64) int64 {
	first := im.nextProducerID
	im.nextProducerID += n
	im.checksum ^= sumNextProducerID(first) ^ sumNextProducerID(im.nextProducerID)
	return first
}

// fenceAllTxns gives every transactional id a new producer id, which fences its producer.
//
// A log may be several transactions ahead of the image, so the coordinator must not end the
// transaction that is open there. What the image knows about an unfinished transaction goes into
// UnsyncedTxns, where the leaders of its partitions find it.
func (im *Image) fenceAllTxns() {
	for t := range im.Txns() {
		if t.State == TxnOngoing {
			k := im.unsynced.get(t.ID)
			k.prepared = t.decision(t.Epoch)
			k.prepared.Outcome, k.prepared.DecidedMillis = TxnOutcomeMixed, -1
			im.unsynced = im.unsynced.put(k)
		}
		if t.isOngoingOrPrepared() {
			im.unsynced = im.unsynced.addCompletedTxn(im, t)
		}
		_, _ = im.putTxn(t, Txn{ // it cannot fail
			ID: t.ID, ProducerID: im.takeProducerIDs(1), LastEpoch: -1, PreviousProducerID: -1, NextProducerID: -1,
			TimeoutMillis: t.TimeoutMillis, StartedMillis: -1, UpdatedMillis: t.UpdatedMillis,
		})
	}
}

// Undecided reports whether d stands for a transaction that was ongoing in recovered metadata.
// Revision is then the one at which it began. No release writes a marker for TxnOutcomeMixed.
func (d TxnDecision) Undecided() bool { return d.Outcome == TxnOutcomeMixed && d.DecidedMillis < 0 }
