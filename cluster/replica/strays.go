package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/mark"
)

// A stray is a log that is not assigned to this broker any more, which a broker finds after it was
// down. Each stray may be the last copy of its records, so all are set aside: they are renamed, and
// kept until they expire. A stray is deleted earlier only with a proof that it is not needed:
//
//   - Departures has seen its topic's id deleted, or
//   - Departures has seen the replica moved, all replicas are in sync, and the leader has committed
//     the stray's last leader epoch up to the stray's end. By the same test a follower knows that
//     its log is a prefix of the leader's (KIP-101). That says nothing about damage, so it is no
//     proof after a move that has left one unchecked replica.
//
// A stray with records that the leader lacks is a loss if those were committed, or if the partition
// has a mark.Break since. It then waits for a person, like the records of a follower. Otherwise it
// only expires: its extra records were probably never acknowledged, but nothing proves that.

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
		s.logger.Warn("log of an unknown partition is set aside", "topic", f.Topic, "partition", f.Partition, "dir", f.Dir)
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

// Holding is the answer to a HoldRequest. Its values are sent between brokers.
type Holding string

// The answers to a HoldRequest. A leader of an earlier release sends no such answer.
const (
	Held       Holding = "held"
	HeldNotYet Holding = "not yet" // replicas are out of sync
	NotHeld    Holding = "lacking"
	Lost       Holding = "lost" // NotHeld, and the partition has lost records since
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

// Stray is a log that was set aside because it is not assigned to this broker, with the reason why
// it has not been deleted.
type Stray struct {
	storage.Stray
	Reason string // why the log is kept, worded as a full clause
}

// Strays lists the logs that are set aside. It reads the disk.
func (s *Set) Strays() (all []Stray) {
	im := s.Image()
	for _, stray := range s.dirs.Strays() {
		reason := s.strays.verdictOn(stray.Path).reason
		t, known := im.TopicByID(stray.TopicID)
		switch {
		case stray.Kept:
			reason = "it holds karst.keep"
		case reason != "":
		case known:
			reason = "nothing proves that the replicas have its records"
		default:
			reason = "the cluster does not know the topic, and this run of the broker has not seen it deleted"
		}
		if known {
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
	grace      time.Duration
	more       chan struct{} // signalled when further logs were set aside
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
	j.set, j.heldBy, j.grace, j.more = s, o.HeldBy, o.DeleteGrace, make(chan struct{}, 1)
	j.departures = cmp.Or(o.Departures, NewDepartures(o.BrokerID))
}

func (j *strayCleaner) verdictOn(path string) strayVerdict {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.verdicts[path]
}

// run checks the strays whenever logs were set aside, and again with a backoff while any verdict is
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
		if stray.Recent && !stray.Kept && !v.final && ctx.Err() == nil {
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

func (j *strayCleaner) checkStray(ctx context.Context, stray storage.Stray, last *commitlog.EpochEnd) strayVerdict {
	how, deleted := j.departures.movedOrDeleted(partitionID(stray.TopicID, stray.Partition))
	t, known := j.set.Image().TopicByID(stray.TopicID)
	switch {
	case !known && deleted && j.set.env.mono().Sub(stray.Since) < j.grace:
		return strayVerdict{reason: "its topic was deleted, and karst.delete.grace has not passed"}
	case !known && deleted:
		return j.deleteStray(stray, "its topic was deleted")
	case !known || how == notMoved || int(stray.Partition) >= len(t.Partitions):
		return strayVerdict{final: true}
	}
	if last == nil {
		end, err := j.set.dirs.StrayEnd(stray)
		if err != nil {
			return strayVerdict{reason: "its end cannot be read: " + err.Error(), final: files.IsCorrupt(err)}
		}
		last = &end
	}
	holding, err := j.compare(ctx, &t.Partitions[stray.Partition], stray, *last)
	if err == nil && holding == Lost {
		err = j.tellLoss(t, stray, last.End)
	}
	switch {
	case err != nil:
		return strayVerdict{reason: fmt.Sprint("the leader has not confirmed that it has the records: ", err), last: last}
	case holding == Held && how == movedUnchecked:
		return strayVerdict{final: true, reason: "a move has left one replica, and has not checked it for damage"}
	case holding == Held:
		return j.deleteStray(stray, "the replicas have all its records")
	case holding == NotHeld || holding == Lost:
		return strayVerdict{final: true, reason: "it has records that the leader lacks, so it may be their last copy"}
	}
	return strayVerdict{reason: "not all replicas are in sync yet; it is deleted when they are", last: last}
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

func (j *strayCleaner) tellLoss(t *metadata.Topic, stray storage.Stray, end int64) error {
	stray.Topic = t.Name
	loss := mark.Loss{
		Range: mark.Range{From: mark.Unknown, To: end}, Why: "the leader lacked records of a former replica",
	}
	return errors.Join(j.set.keepStraysOf(t.ID, stray.Partition, j.set.settings(j.set.Image(), t.Name)),
		j.set.dirs.TellLossIn(stray, loss))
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

func (j *strayCleaner) deleteStray(stray storage.Stray, why string) strayVerdict {
	if err := j.set.dirs.DeleteStray(stray, why); err != nil {
		return strayVerdict{reason: why + ", but it cannot be deleted: " + err.Error()}
	}
	return strayVerdict{final: true}
}
