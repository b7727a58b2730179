package metadata

import (
	"slices"

	"github.com/karstlog/karst/internal/uuid"
)

// The first copy moves the producer id counter to a multiple of idStride between minMovedID and
// maxMovedID. Tools that read ids as JSON numbers are exact up to maxMovedID.
const (
	idStride   = 1 << 32
	minMovedID = 1 << 40
	maxMovedID = 1 << 53
)

// enableCopyingPartitions records that the cluster uses copying partitions. The first time, it
// moves the producer id counter far ahead, so that local producer ids do not collide with copied
// ones. The image's checksum serves as the random number: it covers random ids, and is the same on
// every broker. Brokers drop their blocks of producer ids when they see the jump.
func (im *Image) enableCopyingPartitions() Delta {
	if im.security.InUse(Copies) {
		return Delta{}
	}
	old := im.nextProducerID
	from := max(minMovedID, (old/idStride+2)*idStride)
	next := from + int64(im.checksum%uint64(max(1, (maxMovedID-from)/idStride)))*idStride
	im.checksum ^= sumNextProducerID(old) ^ sumNextProducerID(next)
	im.nextProducerID = next
	im.setCopyHistory(copyHistory{localIDsBelow: old})
	d, _ := im.alterSecurity(AlterSecurity{}, Copies) // this command cannot fail
	return d
}

func (im *Image) setCopyHistory(h copyHistory) {
	im.checksum ^= im.copies.sum() ^ h.sum()
	im.copies = h
}

// recordDeletedTopicEpoch records the highest leader epoch of a topic that is deleted; see
// copyHistory.
func (im *Image) recordDeletedTopicEpoch(t *Topic) {
	if !im.security.InUse(Copies) {
		return
	}
	h := im.copies
	for i := range t.Partitions {
		h.deletedEpoch = max(h.deletedEpoch, t.Partitions[i].LeaderEpoch)
	}
	im.setCopyHistory(h)
}

// markNewPartitionsCopying gives new partitions the copy state c, unless c is nil. Their replicas
// begin by truncating (see Rewind), because a broker that was down may still have a log of a
// deleted topic with the same id.
func (im *Image) markNewPartitionsCopying(partitions []Partition, c *Copy) (Delta, error) {
	if c == nil {
		return Delta{}, nil
	}
	if !c.TakesBatches() {
		return Delta{}, refuse("a new partition cannot be in copy phase %d", c.Phase)
	}
	d := im.enableCopyingPartitions()
	state := im.copyStateToStore(*c)
	for i := range partitions {
		p := &partitions[i]
		p.LeaderEpoch = max(p.LeaderEpoch, im.copies.deletedEpoch+EpochLead)
		if err := checkSourceEpoch(p.LeaderEpoch - EpochLead); err != nil {
			return Delta{}, err
		}
		p.Copying, p.Rewind = state, Rewind{Epoch: p.LeaderEpoch}
	}
	return d, nil
}

func (im *Image) copyStateToStore(c Copy) *Copy {
	c.LocalIDsBelow = im.copies.localIDsBelow
	return &c
}

func checkSourceEpoch(e LeaderEpoch) error {
	if e > MaxSourceEpoch {
		return refuse("leader epoch %d is above %d, the highest that can be copied", e, MaxSourceEpoch)
	}
	return nil
}

// alterCopies applies c to im, a fresh copy. Each topic is cloned once, however many of its
// partitions change.
func (im *Image) alterCopies(c AlterCopies) (Delta, error) {
	d := im.enableCopyingPartitions()
	at := map[uuid.UUID]int{}
	pointers := pointerEdit{im: im}
	for _, change := range c.Changes {
		t, ok := im.TopicByID(change.TopicID)
		if !ok || change.Partition < AllPartitions || int(change.Partition) >= len(t.Partitions) {
			if change.Step == BeginCopy || change.Step == RewindCopy {
				return Delta{}, refuse("topic %s has no partition %d", change.TopicID, change.Partition)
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
		state := im.copyStateToStore(change.Copy)
		for i := from; i < to; i++ {
			p, err := change.applyToPartition(im, t.Name, t.Partitions[i], state)
			if err == nil && change.Step == RewindCopy {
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

// applyToPartition returns the partition p after the change. state is c.Copy as the image stores
// it.
func (c *CopyChange) applyToPartition(im *Image, topic string, p Partition, state *Copy) (Partition, error) {
	now := p.Copying
	switch c.Step {
	case BeginCopy:
		return c.applyBeginCopy(topic, p, state)
	case UpdateCopy:
		if now != nil && canSwitchWithinEpoch(now, state) {
			p.Copying = state
		}
	case RaiseEpoch:
		if now.TakesBatches() && p.LeaderEpoch <= c.SourceEpoch && c.SourceEpoch <= MaxSourceEpoch {
			p.LeaderEpoch = c.SourceEpoch + EpochLead
		}
	case EndCopy:
		if now.TakesBatches() {
			ending := *now
			ending.Phase, p.Copying = CopyEnding, &ending
			p.LeaderEpoch = max(p.LeaderEpoch, min(c.SourceEpoch, MaxSourceEpoch)) + im.EpochJumpAtCopyEnd()
		} else if !now.Foreign() {
			p.Copying = nil
		}
	case ClearCopy:
		if now.Ending() && p.LeaderEpoch == c.LeaderEpoch {
			p.Copying = nil
		}
	case RewindCopy:
		return c.applyRewindCopy(topic, p)
	default:
		return p, refuse("unknown kind of change: a copy has no step %d", c.Step)
	}
	return p, nil
}

// canSwitchWithinEpoch reports whether a partition can change between two copy states without a new
// leader epoch.
func canSwitchWithinEpoch(a, b *Copy) bool {
	return a.TakesBatches() && b.TakesBatches() || a.Phase == CopyReadOnly && b.Phase == CopyReadOnly
}

// EpochJumpAtCopyEnd returns by how much the leader epoch rises when a copy ends. The gap differs
// between clusters, so that two copies of one source share no later epoch, and one of them can then
// copy the other.
func (im *Image) EpochJumpAtCopyEnd() LeaderEpoch {
	return EpochGap + EpochLead*LeaderEpoch(sumClusterID(im.clusterID)%1000)
}

// applyBeginCopy returns p after BeginCopy. It always raises the leader epoch, so that the log
// refuses a producer's append that is in progress.
func (c *CopyChange) applyBeginCopy(topic string, p Partition, state *Copy) (Partition, error) {
	switch now := p.Copying; {
	case !canSwitchWithinEpoch(state, state):
		return p, refuse("a copy cannot begin in phase %d", state.Phase)
	case now != nil && now.Owner == state.Owner && canSwitchWithinEpoch(now, state):
		p.Copying = state
		return p, nil
	case now.Foreign():
		return p, &CopyingError{Topic: topic, Copy: *now}
	}
	p.Copying = state
	if p.LeaderEpoch++; p.LeaderEpoch <= c.SourceEpoch {
		p.LeaderEpoch = c.SourceEpoch + EpochLead
	}
	return p, checkSourceEpoch(c.SourceEpoch)
}

// applyRewindCopy returns p after RewindCopy. Only the leader stays eligible to lead, because a
// follower may have to truncate more than the leader does.
func (c *CopyChange) applyRewindCopy(topic string, p Partition) (Partition, error) {
	switch {
	case !p.Copying.TakesBatches() || c.To < 0:
		return p, refuse("topic %s is not being copied, or %d is no offset", topic, c.To)
	case p.LeaderEpoch != c.LeaderEpoch || p.Leader == NoBroker:
		return p, refuse("the leader of %s-%d has changed, or it has none", topic, c.Partition)
	}
	p.LeaderEpoch++
	p.Rewind = Rewind{Epoch: p.LeaderEpoch, Previous: p.Rewind.Epoch, To: c.To}
	p.ISR, p.ELR, p.LastKnown = []BrokerID{p.Leader}, nil, nil
	return p, nil
}

func sameCopy(a, b *Copy) bool { return a == b || a != nil && b != nil && *a == *b }
