package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/mark"
)

// This file gathers the facts about the logs that are set aside, and carries out partition.FateOf.

const (
	minStrayPause = 250 * time.Millisecond
	maxStrayPause = 10 * time.Second
)

// SetStraysAside renames the logs on disk that the metadata does not assign to this broker. It is
// to be called once, after the set has applied an image that is known to be current
// (quorum.Barrier): a stale image would treat the logs of newer topics as strays.
func (s *Set) SetStraysAside() error {
	s.applying.Lock() // a newer image could assign a log that is about to be set aside
	defer s.applying.Unlock()
	var strays []files.TopicPartition
	im := s.Image()
	for _, f := range s.dirs.Found() {
		t, ok := im.Topic(f.Topic)
		// An earlier release did not import the share state.
		if metadata.IsKafkasOwn(f.Topic) || !ok && f.Topic == metadata.ShareStateTopic {
			continue
		}
		if ok && int(f.Partition) < len(t.Partitions) && slices.Contains(t.Partitions[f.Partition].Replicas, s.self) {
			continue // a log with another topic id was set aside when the topic was opened
		}
		s.logger.Warn("found a log for an unknown partition; keeping it as a stray log",
			"topic", f.Topic, "partition", f.Partition, "dir", f.Dir)
		strays = append(strays, f.TopicPartition)
	}
	s.strays.departures.markCaughtUp()
	defer tick.Wake(s.strays.more)
	return s.dirs.Stray(strays...)
}

// HoldRequest asks a partition's leader whether the replicas have all records of a stray log.
type HoldRequest struct {
	TopicID   uuid.UUID
	Partition int32
	Last      commitlog.EpochEnd // see commitlog.EndAtRest
}

// Holding is the answer to a HoldRequest.
type Holding = partition.Holding

// The answers to a HoldRequest.
const (
	Held       = partition.Held
	HeldNotYet = partition.HeldNotYet
	NotHeld    = partition.NotHeld
	Lost       = partition.Lost
)

// Holds tells whether the replicas of a partition that this broker leads have all records of
// another broker's stray log. Errors: those of ByID and Partition.EndOf.
func (s *Set) Holds(q HoldRequest) (Holding, error) {
	p, err := s.ByID(q.TopicID, q.Partition)
	if err != nil {
		return "", err
	}
	m, epoch := &p.role.Load().meta, metadata.LeaderEpoch(q.Last.Epoch)
	mine, err := p.EndOf(epoch, m.LeaderEpoch)
	if err != nil {
		return "", err
	}
	b, lacks := p.log.Mark().Break, mine.Epoch != q.Last.Epoch || mine.End < q.Last.End
	switch {
	case b.Epoch > q.Last.Epoch && (lacks && b.Offset < q.Last.End || !b.Holes.Empty() && b.Holes.From < q.Last.End) &&
		b != mark.Break{}:
		return Lost, nil
	case m.UnderReplicated():
		return HeldNotYet, nil
	case q.Last.End <= p.log.Start():
		return Held, nil
	case lacks || predatesRewind(m, q.Last):
		return NotHeld, nil
	case p.log.HighWatermark() < q.Last.End:
		return HeldNotYet, nil
	}
	return Held, nil
}

// predatesRewind reports whether the leader epochs of a log may be those of other records by now.
func predatesRewind(m *metadata.Partition, last commitlog.EpochEnd) bool {
	return metadata.LeaderEpoch(last.Epoch) < m.Rewind.Epoch && m.Rewind != metadata.Rewind{}
}

// Stray is a log that was set aside, with the reason why it has not been deleted.
type Stray struct {
	storage.Stray
	Reason string // a full clause
}

// Strays lists the logs that are set aside. It reads the disk.
func (s *Set) Strays() (all []Stray) {
	im := s.Image()
	for _, stray := range s.dirs.Strays() {
		reason := s.strays.verdictOn(stray.Path).reason
		if reason == "" || stray.Kept {
			_, reason = partition.FateOf(s.strays.factsOf(im, stray))
		}
		if t, known := im.TopicByID(stray.TopicID); known {
			stray.Topic = t.Name
		}
		all = append(all, Stray{stray, reason})
	}
	return all
}

// strayCleaner deletes the stray logs that are provably not needed.
type strayCleaner struct {
	set        *Set
	departures *Departures
	heldBy     func(context.Context, metadata.BrokerID, HoldRequest) (Holding, error)
	more       chan struct{} // signalled when a fate may have changed
	mu         struct {
		sync.Mutex
		verdicts map[string]strayVerdict // by the path of the stray log
	}
}

// strayVerdict is the result of the last check of a stray log.
type strayVerdict struct {
	reason string              // why the log is not deleted
	final  bool                // checking again would give the same result
	last   *commitlog.EpochEnd // the log's last epoch and end; nil until read
}

func (j *strayCleaner) configure(s *Set, o Options) {
	j.set, j.heldBy, j.more = s, o.HeldBy, make(chan struct{}, 1)
	j.departures = cmp.Or(o.Departures, NewDepartures(o.BrokerID))
}

func (j *strayCleaner) verdictOn(path string) strayVerdict {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.verdicts[path]
}

// run checks the strays whenever more is signalled, and again with a backoff while any verdict is
// not final.
func (j *strayCleaner) run(ctx context.Context) {
	var again <-chan time.Time
	backoff := tick.Backoff{First: minStrayPause, Max: maxStrayPause}
	for repeats := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-j.more:
			repeats = 0
		case <-again:
			repeats++
		}
		if j.checkAll(ctx) {
			again = time.After(backoff.Pause(repeats))
		}
	}
}

func (j *strayCleaner) checkAll(ctx context.Context) (open bool) {
	verdicts := map[string]strayVerdict{}
	for _, stray := range j.set.dirs.Strays() {
		v := j.verdictOn(stray.Path)
		if !v.final && ctx.Err() == nil {
			v = j.checkStray(ctx, stray, v.last)
			open = open || !v.final
		}
		verdicts[stray.Path] = v
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.verdicts = verdicts
	return open
}

// factsOf returns what is known about a stray without reading it or asking its leader.
func (j *strayCleaner) factsOf(im *metadata.Image, stray storage.Stray) partition.Stray {
	facts := partition.Stray{
		Broker: j.set.self, HasKeepFile: stray.Kept, Recent: stray.Recent, ReplacedAt: stray.ReplacedAt,
		ImageIndex: im.Index(),
	}
	facts.Departure, facts.TopicDeleted = j.departures.movedOrDeleted(partitionID(stray.TopicID, stray.Partition))
	t, known := im.TopicByID(stray.TopicID)
	facts.TopicDeleted = facts.TopicDeleted && !known // a restore brings a topic back with its id
	if known && stray.Partition >= 0 && int(stray.Partition) < len(t.Partitions) {
		facts.Partition = &t.Partitions[stray.Partition]
	}
	return facts
}

// checkStray carries out a stray's fate. last is that of its previous verdict.
func (j *strayCleaner) checkStray(ctx context.Context, stray storage.Stray, last *commitlog.EpochEnd) strayVerdict {
	im := j.set.Image()
	facts := j.factsOf(im, stray)
	fate, reason := partition.FateOf(facts)
	var err error
	if fate == partition.AskLeader {
		last, err = j.learnHolding(ctx, im, stray, last, &facts)
		fate, reason = partition.FateOf(facts)
	}
	switch fate {
	case partition.Deleted:
		err = j.set.dirs.DeleteStray(stray, reason)
	case partition.Kept, partition.Expires:
		err = j.set.dirs.EndReplacement(stray)
	}
	switch {
	case err != nil:
		return strayVerdict{reason: reason + "; the last attempt failed: " + err.Error(), last: last}
	case stray.Kept: // the reason is not stored, because an operator may remove the file
		return strayVerdict{final: true}
	}
	return strayVerdict{reason: reason, final: fate != partition.Pending && fate != partition.AskLeader, last: last}
}

// learnHolding adds the leader's answer to the facts. If that reveals a loss, all strays of the
// partition are kept. It reads the stray's end unless last has it, and returns that.
func (j *strayCleaner) learnHolding(ctx context.Context, im *metadata.Image, stray storage.Stray,
	last *commitlog.EpochEnd, facts *partition.Stray,
) (*commitlog.EpochEnd, error) {
	if last == nil {
		end, err := j.set.dirs.StrayEnd(stray)
		if facts.Damaged = files.IsCorrupt(err); facts.Damaged {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		last = &end
	}
	holding, err := j.compare(ctx, facts.Partition, stray, *last)
	if err == nil && holding == Lost {
		t, _ := im.TopicByID(stray.TopicID)
		settings := j.set.settings(im, t.Name)
		stray.Topic, facts.AcceptsLoss = t.Name, settings.Topic.Replication.UncleanElection
		err = errors.Join(j.set.keepStraysOf(t.ID, stray.Partition, settings), j.tellLoss(stray, last.End))
	}
	if err == nil {
		facts.Holding = holding
	}
	return last, err
}

// compare asks the leader about all records of a stray, and if it lacks some, about the committed
// ones.
func (j *strayCleaner) compare(ctx context.Context, m *metadata.Partition, stray storage.Stray, last commitlog.EpochEnd,
) (Holding, error) {
	holding, err := j.askLeader(ctx, m.Leader, HoldRequest{stray.TopicID, stray.Partition, last})
	committed, known := j.set.dirs.CommittedEnd(stray, last)
	if err != nil || holding != NotHeld || !known || predatesRewind(m, committed) {
		return holding, err
	}
	switch holding, err = j.askLeader(ctx, m.Leader, HoldRequest{stray.TopicID, stray.Partition, committed}); holding {
	case Held:
		return NotHeld, err
	case NotHeld:
		return Lost, err
	}
	return holding, err
}

func (j *strayCleaner) tellLoss(stray storage.Stray, end int64) error {
	if stray.ReplacedAt > 0 { // the leader has told of it
		return nil
	}
	return j.set.dirs.TellLossIn(stray, mark.Loss{
		From: mark.Unknown, To: end,
		Why: "the leader was missing records that a former replica had",
	})
}

func (j *strayCleaner) askLeader(ctx context.Context, leader metadata.BrokerID, q HoldRequest) (Holding, error) {
	if leader == j.set.self {
		return j.set.Holds(q)
	}
	if leader == metadata.NoBroker || j.heldBy == nil {
		return "", errors.New("the partition has no leader")
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return j.heldBy(ctx, leader, q)
}
