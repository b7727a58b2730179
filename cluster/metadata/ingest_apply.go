package metadata

import (
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
)

// The first ingest advances the producer id counter to a multiple of idStride between minMovedID
// and maxMovedID. Tools that read ids as JSON numbers are exact up to maxMovedID.
const (
	idStride   = 1 << 32
	minMovedID = 1 << 40
	maxMovedID = 1 << 53
)

// enableIngest records that the cluster uses ingesting partitions. The first time, it advances the
// producer id counter far ahead, so that local producer ids do not collide with ingested ones. The
// image's checksum serves as the random number: it covers random ids, and is the same on every
// broker. Brokers drop their blocks of producer ids when they see the jump.
func (im *Image) enableIngest() Delta {
	if im.security.FeatureInUse(FeatureIngest) {
		return Delta{}
	}
	old := im.nextProducerID
	from := max(minMovedID, (old/idStride+2)*idStride)
	next := from + int64(im.checksum%uint64(max(1, (maxMovedID-from)/idStride)))*idStride
	im.checksum ^= sumNextProducerID(old) ^ sumNextProducerID(next)
	im.nextProducerID = next
	im.setIngestHistory(ingestHistory{localIDsBelow: old})
	d, _ := im.alterSecurity(AlterSecurity{}, FeatureIngest) // this command cannot fail
	return d
}

func (im *Image) setIngestHistory(h ingestHistory) {
	im.checksum ^= im.ingests.sum() ^ h.sum()
	im.ingests = h
}

// recordDeletedTopicEpoch records the highest leader epoch of a topic that is deleted; see
// ingestHistory.
func (im *Image) recordDeletedTopicEpoch(t *Topic) {
	if !im.security.FeatureInUse(FeatureIngest) {
		return
	}
	h := im.ingests
	for i := range t.Partitions {
		h.deletedEpoch = max(h.deletedEpoch, t.Partitions[i].LeaderEpoch)
	}
	im.setIngestHistory(h)
}

// markNewPartitionsIngesting gives new partitions the ingest state c, unless c is nil. Their
// replicas begin by truncating (see IngestRewind), because a broker that was down may still have a
// log of a deleted topic with the same id.
func (im *Image) markNewPartitionsIngesting(partitions []Partition, c *Ingest) (Delta, error) {
	if c == nil {
		return Delta{}, nil
	}
	if !c.AcceptsBatches() {
		return Delta{}, preconditionf("a new partition cannot be in copy phase %d", c.Phase)
	}
	d := im.enableIngest()
	state := im.ingestStateToStore(*c)
	for i := range partitions {
		p := &partitions[i]
		p.LeaderEpoch = max(p.LeaderEpoch, im.ingests.deletedEpoch+IngestEpochHeadroom)
		if err := checkSourceEpoch(p.LeaderEpoch - IngestEpochHeadroom); err != nil {
			return Delta{}, err
		}
		p.Ingest, p.Rewind = state, IngestRewind{Epoch: p.LeaderEpoch}
	}
	return d, nil
}

func (im *Image) ingestStateToStore(c Ingest) *Ingest {
	c.LocalIDsBelow = im.ingests.localIDsBelow
	return &c
}

func checkSourceEpoch(e LeaderEpoch) error {
	if e > MaxSourceEpoch {
		return preconditionf("leader epoch %d is above %d, the highest that can be copied", e, MaxSourceEpoch)
	}
	return nil
}

// alterIngest applies c to im, a fresh copy. Each topic is cloned once, however many of its
// partitions change.
func (im *Image) alterIngest(c AlterIngest) (Delta, error) {
	d := im.enableIngest()
	at := map[uuid.UUID]int{}
	pointers := pointerEdit{im: im}
	for _, change := range c.Changes {
		t, ok := im.TopicByID(change.TopicID)
		if !ok || change.Partition < AllPartitions || int(change.Partition) >= len(t.Partitions) {
			if change.Step == IngestStepBegin || change.Step == IngestStepRewind {
				return Delta{}, preconditionf("topic %s has no partition %d", change.TopicID, change.Partition)
			}
			continue
		}
		n, cloned := at[t.ID]
		if cloned {
			t = d.Topics[n].After
		}
		from, to := int(change.Partition), int(change.Partition)+1
		if change.Partition == AllPartitions {
			from, to = 0, len(t.Partitions)
		}
		state := im.ingestStateToStore(change.Ingest)
		for i := from; i < to; i++ {
			p, err := change.applyToPartition(im, t.Name, t.Partitions[i], state)
			if err == nil && change.Step == IngestStepRewind {
				err = pointers.clearIfTruncated(t.Name, PartitionID{t.ID, int32(i)}, change.To)
			}
			if err != nil {
				return Delta{}, err
			}
			if partitionEqual(p, t.Partitions[i]) {
				continue
			}
			if !cloned {
				next := &Topic{ID: t.ID, Name: t.Name, Partitions: slices.Clone(t.Partitions)}
				at[t.ID], cloned = len(d.Topics), true
				d.Topics, t = append(d.Topics, TopicChange{t.ID, t.Name, t, next}), next
			}
			p.PartitionEpoch++
			t.Partitions[i] = p
		}
	}
	im.putTopics(d.Topics)
	d.Archives = pointers.writeToImage()
	return d, nil
}

// applyToPartition returns the partition p after the change. state is c.Ingest as the image stores
// it.
func (c *IngestChange) applyToPartition(im *Image, topic string, p Partition, state *Ingest) (Partition, error) {
	now := p.Ingest
	switch c.Step {
	case IngestStepBegin:
		return c.applyBeginIngest(topic, p, state)
	case IngestStepUpdate:
		if now != nil && canSwitchWithinEpoch(now, state) {
			p.Ingest = state
		}
	case IngestStepRaiseEpoch:
		if now.AcceptsBatches() && p.LeaderEpoch <= c.SourceEpoch && c.SourceEpoch <= MaxSourceEpoch {
			p.LeaderEpoch = c.SourceEpoch + IngestEpochHeadroom
		}
	case IngestStepEnd:
		if now.AcceptsBatches() {
			ending := *now
			ending.Phase, p.Ingest = IngestPhaseEnding, &ending
			p.LeaderEpoch = max(p.LeaderEpoch, min(c.SourceEpoch, MaxSourceEpoch)) + im.EpochJumpAtIngestEnd()
		} else if !now.SourceOwnsLog() {
			p.Ingest = nil
		}
	case IngestStepClear:
		if now.Ending() && p.LeaderEpoch == c.LeaderEpoch {
			p.Ingest = nil
		}
	case IngestStepRewind:
		return c.applyRewindIngest(topic, p)
	default:
		return p, preconditionf("unknown kind of change: a copy has no step %d", c.Step)
	}
	return p, nil
}

// canSwitchWithinEpoch reports whether a partition can change between two ingest states without a
// new leader epoch.
func canSwitchWithinEpoch(a, b *Ingest) bool {
	return a.AcceptsBatches() && b.AcceptsBatches() || a.Phase == IngestPhaseReadOnly && b.Phase == IngestPhaseReadOnly
}

// EpochJumpAtIngestEnd returns by how much the leader epoch rises when an ingest ends. The jump
// differs between clusters, so that two clusters that mirrored the same source share no later
// epoch, and one of them can then mirror the other.
func (im *Image) EpochJumpAtIngestEnd() LeaderEpoch {
	return EpochGapAfterIngest + IngestEpochHeadroom*LeaderEpoch(sumClusterID(im.clusterID)%1000)
}

// applyBeginIngest returns p after IngestStepBegin. A new ingest always raises the leader epoch, so
// that the log rejects a producer's append that is in progress.
func (c *IngestChange) applyBeginIngest(topic string, p Partition, state *Ingest) (Partition, error) {
	switch now := p.Ingest; {
	case !canSwitchWithinEpoch(state, state):
		return p, preconditionf("a copy cannot begin in phase %d", state.Phase)
	case now != nil && now.Owner == state.Owner && canSwitchWithinEpoch(now, state):
		p.Ingest = state
		return p, nil
	case now.SourceOwnsLog():
		return p, &IngestingError{Topic: topic, Ingest: *now}
	}
	p.Ingest = state
	if p.LeaderEpoch++; p.LeaderEpoch <= c.SourceEpoch {
		p.LeaderEpoch = c.SourceEpoch + IngestEpochHeadroom
	}
	return p, checkSourceEpoch(c.SourceEpoch)
}

// applyRewindIngest returns p after IngestStepRewind. Only the leader stays eligible to lead,
// because a follower may have to truncate more than the leader does.
func (c *IngestChange) applyRewindIngest(topic string, p Partition) (Partition, error) {
	switch {
	case !p.Ingest.AcceptsBatches() || c.To < 0:
		return p, preconditionf("topic %s is not being copied, or %d is no offset", topic, c.To)
	case p.LeaderEpoch != c.LeaderEpoch || p.Leader == NoBroker:
		return p, preconditionf("the leader of %s-%d has changed, or it has none", topic, c.Partition)
	}
	p.LeaderEpoch++
	p.Rewind = IngestRewind{Epoch: p.LeaderEpoch, Previous: p.Rewind.Epoch, To: c.To}
	p.ISR, p.ELR, p.LastKnown = []BrokerID{p.Leader}, nil, nil
	return p, nil
}

func sameIngest(a, b *Ingest) bool { return a == b || a != nil && b != nil && *a == *b }
