package sim

import (
	"errors"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
)

// copier is the shell around one leadership of a copying partition: what packages replica and
// mirror/link are in the product. The decisions are theirs.
type copier struct {
	r         *replica
	of        *copyTruth
	follower  *mirror.Follower
	proposing bool
}

// takeCopyState carries out a rewind, before the replica takes its role.
func (r *replica) takeCopyState(m *metadata.Partition) {
	r.copying = m.Copying
	if m.Rewind == r.rewind {
		return
	}
	r.rewind = m.Rewind
	err := r.log.SetEpoch(int32(m.LeaderEpoch))
	if err == nil {
		_, err = r.log.Rewind(int32(m.LeaderEpoch), commitlog.Rewind{
			Epoch: int32(m.Rewind.Epoch), Previous: int32(m.Rewind.Previous), To: m.Rewind.To,
		})
	}
	if err != nil {
		r.n.w.fail("%s: rewind: %v", r, err)
	}
	r.forget()
}

// startCopier is called when a replica begins to lead.
func (r *replica) startCopier() {
	if !r.copying.Foreign() {
		return
	}
	c := &copier{r: r, of: r.n.w.copies[r.part], follower: mirror.NewFollower(time.Second)}
	leader := r.leader
	var loop func()
	loop = func() {
		if r.leader == leader && r.copying.Foreign() {
			c.step()
			r.n.later(r.n.w.between(time.Millisecond, 40*time.Millisecond), loop)
		}
	}
	r.n.later(0, loop)
}

// step asks the source once, or does the next step of the ending.
func (c *copier) step() {
	r, s := c.r, c.of.source
	switch {
	case r.copying.Ending():
		c.end()
	case c.of.failure != nil:
	case int32(r.view.LeaderEpoch) <= s.epoch:
		c.propose(metadata.CopyChange{Step: metadata.RaiseEpoch, SourceEpoch: metadata.LeaderEpoch(s.epoch)})
	case r.leader.TakesCopies(r.n.mono()):
		c.follower.SetSourceEpoch(s.epoch)
		if q := c.follower.Next(c.State()); q.Check {
			c.take(c.follower.Checked(s.now(), s.check(q), c))
		} else {
			c.take(c.follower.Fetched(s.now(), s.fetch(q), c))
		}
		rules := mirror.StartRules{Follows: r.n.w.o.Source.FollowStart}
		if to, _ := c.follower.Trim(s.now(), rules, mirror.PendingStart{}, c.State()); to > r.log.Start() {
			r.advanceStart(to)
		}
		if c.follower.Verified() && r.log.End() == s.log.End() && s.stopped {
			c.of.drained = r.leader
		}
	}
}

func (c *copier) take(step mirror.Step) {
	r, w := c.r, c.r.n.w
	if step.Failure != nil {
		c.of.fail(r, step.Failure)
	}
	if len(step.Batches) == 0 {
		return
	}
	before := r.log.End()
	if _, _, err := r.log.AppendCopied(int32(r.view.LeaderEpoch), step.Batches); err != nil {
		w.fail("%s: copy at %d: %v", r, before, err)
		return
	}
	w.logf("%s copies from %d to %d, epoch %d", r, before, r.log.End(), r.log.LastEpoch())
	c.of.noteAppend(step.Batches)
	if r.fsync {
		r.requestSync()
	}
	hw, _ := r.leader.Appended(r.log.End(), r.counted())
	r.setHighWatermark(hw)
	r.wake()
}

func (c *copier) end() {
	r := c.r
	for _, b := range producer.ClosingMarkers(r.log.Producers(), r.copying.LocalIDsBelow, epoch0.UnixMilli()) {
		var failed error
		r.write(b, 1, func(epoch int32) (commitlog.Appended, error) {
			return r.log.Append(b, commitlog.AppendOptions{Epoch: epoch, Now: r.n.wall(), Marker: true})
		}, func(_ int64, err error) { failed = err })
		if failed != nil {
			return
		}
	}
	if r.leader.MayClearCopy(r.log.End(), r.log.SyncedEnd()) {
		c.propose(metadata.CopyChange{Step: metadata.ClearCopy, LeaderEpoch: r.view.LeaderEpoch})
	}
}

func (c *copier) propose(change metadata.CopyChange) {
	if !c.proposing {
		c.proposing = true
		c.r.n.propose([]metadata.Command{alterCopy(c.r.part, change)}, func([]error, error) { c.proposing = false })
	}
}

func alterCopy(p part, c metadata.CopyChange) metadata.Command {
	c.TopicID, c.Partition = p.topic, p.index
	return metadata.AlterCopies{Changes: []metadata.CopyChange{c}}
}

// State and the three methods below make a copier a mirror.LocalLog.
func (c *copier) State() mirror.LogState {
	l := c.r.log
	return mirror.LogState{
		Start: l.Start(), End: l.End(), HighWatermark: l.HighWatermark(), LastEpoch: l.LastEpoch(),
		Compacted: l.Config().Compact, DeleteRetention: sourceRetention,
	}
}

func (c *copier) EndOf(epoch int32) (int32, int64, error) {
	e := c.r.log.EndOf(min(epoch, c.r.log.LastEpoch()))
	return e.Epoch, e.End, nil
}

func (c *copier) Last() (batch.Batch, error) {
	p, err := c.r.read(c.r.log.End()-1, math.MaxInt64, 1)
	b, _, cutErr := batch.Next(p)
	return b, errors.Join(err, cutErr)
}

// LastAppend is when a leader copied the log's last batch. The disks in memory have no simulated
// clock.
func (c *copier) LastAppend() time.Time {
	return c.of.copiedAt[position{c.r.log.LastEpoch(), c.r.log.End()}]
}
