package sim

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// upload is one step of a partition's archive, from a pointer to the commit of the next: what a job
// of archive/tier/upload is in the product. Like that, it goes on when its leader is deposed.
type upload struct {
	r     *replica
	log   commitlog.Source
	im    *metadata.Image // has the pointer, and names the new objects
	epoch metadata.LeaderEpoch
	cut   int64 // where a backup wants the archive to end, or noCut
	done  func(error)

	archive.Leader
	plan      archive.Plan
	epochs    []files.EpochStart // as of the plan: a start that rises later takes some along
	previous  *archive.Catalog
	producers *producer.State // nil: the log replays them
	pieces    []archive.Piece
	resume    func() // ends the pause of compaction
}

const noCut = -1

var (
	errOvertaken = errors.New("the leader, the pointer or the log has changed")
	errIdle      = errors.New("nothing is to be uploaded")
)

// startUpload calls done with nil after a commit, or with errIdle if none was needed.
func (r archiver) startUpload(cut int64, done func(error)) {
	u := &upload{r: r.replica, log: commitlog.Source{Log: r.log}, epoch: r.view.LeaderEpoch, cut: cut, done: done}
	u.im, u.Pointer, u.resume, r.uploading = r.n.image, r.pointer, func() {}, true
	switch err := u.decide(); {
	case err != nil:
		u.end(err)
	case u.plan.Clear:
		u.commit(metadata.Pointer{})
	case !u.plan.Write && !u.MayExpire(r.n.wall()):
		u.end(errIdle)
	case !u.Pointer.Exists() || u.plan.Anew:
		u.begin(&archive.Catalog{})
	default:
		var c *archive.Catalog
		r.n.w.store.request(r.n, func() (err error) {
			c, err = r.n.w.store.catalog(r.part.id(), u.Pointer.Catalog)
			return err
		}, u.then(func() { u.begin(c) }))
	}
}

// then goes on after a step that has succeeded, if the log is still open.
func (u *upload) then(next func()) func(error) {
	return func(err error) {
		if u.r.n.replicas[u.r.part] != u.r {
			err = errOvertaken
		}
		if err != nil {
			u.end(err)
			return
		}
		next()
	}
}

func (u *upload) end(err error) {
	r := u.r
	u.resume()
	r.uploading = false
	switch err {
	case nil:
		r.waitingSince, r.failingSince = 0, 0
	case errIdle, errOvertaken:
	default:
		r.n.w.logf("%s: upload %+v: %v", r, u.plan, err)
		r.failingSince = cmp.Or(r.failingSince, r.n.w.now)
		// A leader that has not heard of its successor may find its catalog collected.
		newest := metadata.ArchivesOf(r.n.w.newest()).Pointer(r.part.topic, r.part.index)
		if err != errStore && u.cut == noCut && u.leads() && newest.Catalog == u.Pointer.Catalog &&
			r.log.Start() <= u.Start {
			r.n.w.fail("%s: upload %+v: %v", r, u.plan, err)
		}
	}
	u.done(err)
}

func (u *upload) leads() bool { return u.r.leader != nil && u.r.view.LeaderEpoch == u.epoch }

func (u *upload) decide() (err error) {
	r, w := u.r, u.r.n.w
	paused := u.cut == noCut && w.now < r.n.uploadsFrom
	if !u.leads() || r.pointer != u.Pointer || paused {
		return errOvertaken
	}
	if !(archiver{r}).holdsArchive() {
		w.fail("%s leads with a log that does not continue %+v", r, r.pointer)
	}
	if u.epochs, err = u.log.Epochs(); err != nil {
		return err
	}
	u.Leader = archive.Leader{
		Policy: r.part.policy(w), Pointer: u.Pointer, Bytes: r.log.Size(), DiskFull: r.n.space.Full(),
		Start: max(r.log.Start(), u.Pointer.Start), LocalStart: r.log.LocalStart(),
		End: min(r.log.HighWatermark(), r.log.SyncedEnd()),
	}
	if u.cut != noCut {
		u.End = min(u.End, max(u.cut, u.Start))
	}
	if u.End < r.log.HighWatermark() {
		r.requestSync()
	}
	if from := u.Unarchived(); from < u.End {
		if u.Waiting, err = u.spans(from, u.End); err != nil {
			return err
		}
		r.waitingSince = cmp.Or(r.waitingSince, w.now)
		u.Reach, u.Waited = r.log.Compactor().Reach(), w.now-r.waitingSince
	}
	if r.failingSince > 0 {
		u.Failing = w.now - r.failingSince
	}
	if u.cut == noCut {
		u.plan, err = u.Decide(r.n.wall())
	} else {
		u.plan, err = u.DecideCut(u.cut)
	}
	return err
}

func (u *upload) spans(from, before int64) (all []archive.Span, err error) {
	spans, err := u.log.Spans(from, before)
	for _, s := range spans {
		all = append(all, archive.Span(s))
	}
	return all, err
}

// begin applies retention, and starts to write.
func (u *upload) begin(previous *archive.Catalog) {
	r := u.r
	if start := u.Expire(r.n.wall(), previous.Pieces); start > u.Start && u.leads() {
		r.deleteBelow(start)
	}
	if err := u.decide(); err != nil || !u.plan.Write {
		u.end(cmp.Or(err, errOvertaken))
		return
	}
	if u.plan.Whole {
		u.resume, _ = r.log.Compactor().Pause() // no pass outlasts an event
	}
	u.previous = previous
	if u.plan.Anew {
		u.previous = &archive.Catalog{}
	} else if r.log.Compactor().Reach() <= u.plan.From {
		u.producers, _, _ = producer.DecodeSnapshot(previous.Producers, math.MaxInt)
	}
	u.writePieces(u.plan.From)
}

func (u *upload) writePieces(at int64) {
	if at >= u.plan.End {
		u.writeCatalog(at)
		return
	}
	if at >= u.plan.Due { // only full pieces
		if spans, err := u.spans(at, u.plan.End); err != nil || len(spans) == 0 || spans[0].Bytes < u.PieceBytes {
			u.writeCatalog(at)
			return
		}
	}
	switch piece, object, err := u.draft(at, u.plan.End, u.producers); {
	case err != nil:
		u.end(err)
	case object == nil: // compaction has left nothing
		u.writeCatalog(u.plan.End)
	default:
		u.pieces = append(u.pieces, piece)
		u.put(archive.KindPiece, piece.Name, object, func() { u.writePieces(piece.End) })
	}
}

func (u *upload) draft(from, before int64, producers *producer.State) (p archive.Piece, object []byte, err error) {
	builder, now, end := archive.PieceBuilder{BlockBytes: 256}, u.r.n.wall().UnixMilli(), from
	o := commitlog.ReadOptions{From: from, Before: before, MaxBytes: int(u.PieceBytes)}
	read, err := u.log.Verify(o, func(b batch.Batch) error {
		object, end = append(object, b...), b.NextOffset()
		if producers != nil {
			builder.Replay(producers, b, now)
		}
		return builder.Add(b)
	})
	read.Release()
	if err != nil || object == nil {
		return p, nil, err
	}
	aborted, err := u.log.AbortedTxns(from, end)
	aborted = slices.DeleteFunc(aborted, func(a files.AbortedTxn) bool { return a.Last >= end })
	p, index := builder.Finish(u.r.part.id(), u.newName(), aborted)
	p.UploadedMillis = now
	return p, append(object, index...), err
}

func (u *upload) writeCatalog(end int64) {
	c := u.previous.Next(u.Start, end, u.pieces, u.epochs)
	if u.plan.Anew || end != u.previous.End {
		if err := u.setProducers(c); err != nil {
			u.end(err)
			return
		}
	}
	u.merge(c, func() {
		name := u.newName()
		object, pointer, err := c.Encode(u.r.part.id(), name)
		if err != nil {
			u.end(err)
			return
		}
		u.put(archive.KindCatalog, name, object, func() { u.commit(pointer) })
	})
}

func (u *upload) setProducers(c *archive.Catalog) (err error) {
	ps := u.producers
	if ps == nil {
		if ps, err = u.log.ProducersAt(c.End); err != nil {
			return err
		}
	}
	ps.KeepOnly(u.log.Producers())
	ps.Txns.Replicated(c.End)
	c.Producers, c.Stable = producer.EncodeSnapshot(ps), ps.Txns.FirstUndecided()
	if c.Stable < 0 {
		c.Stable = c.End
	}
	return nil
}

// merge uploads at most one run of small pieces again, and puts the result into c.
func (u *upload) merge(c *archive.Catalog, then func()) {
	segments, _ := u.spans(max(u.log.LocalStart(), u.log.Compactor().Reach()), c.End) // a merge is never needed
	if first, ok := c.Mergeable(segments, u.PieceBytes); ok {
		piece, object, err := u.draft(c.Pieces[first].Start, c.Pieces[first+archive.MergeCount-1].End, nil)
		if err == nil && c.Merge(first, piece) {
			u.r.n.w.store.Merges++
			u.put(archive.KindPiece, piece.Name, object, then)
			return
		}
	}
	then()
}

func (u *upload) newName() metadata.ObjectName { return archive.NewName(u.im, u.r.n.w.rng.Uint64()) }

func (u *upload) put(kind archive.Kind, name metadata.ObjectName, object []byte, then func()) {
	u.r.n.w.store.put(u.r.n, archive.Key{Kind: kind, Partition: u.r.part.id(), Name: name}, object, u.then(then))
}

// commit may wait for the broker's next command. It repeats that until the outcome is known.
func (u *upload) commit(p metadata.Pointer) {
	n := u.r.n
	c := metadata.CommitArchives{Generation: 1, Entries: []metadata.ArchiveCommit{
		{PartitionID: u.r.part.id(), LeaderEpoch: u.epoch, Previous: u.Pointer.Committed, Pointer: p},
	}}
	n.later(n.w.between(0, 30*time.Millisecond), func() {
		n.proposeOne(c, func(err error) {
			switch {
			case errors.Is(err, errUnknownOutcome) || errors.Is(err, errNoLeader):
				u.commit(p)
			case err != nil:
				n.w.store.Fenced++
				u.end(errOvertaken)
			default:
				u.end(nil)
			}
		})
	})
}
