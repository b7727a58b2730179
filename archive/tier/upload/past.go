package upload

import (
	"context"
	"math"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
)

// Compaction keeps no list of what it has removed, and each replica compacts at its own pace. But a
// piece has the bytes of the log. So the leader compares the size of the archive with that of the
// same offsets on its disk, which needs no request and works after a restart too.

// past is what a leader remembers of a partition's earlier uploads, also while the partition is
// idle. Losing it costs one early upload, and one read of the catalog.
type past struct {
	epoch    metadata.LeaderEpoch
	uploaded time.Time // when the last job that used the store ended
	// anewMillis is when the archive's first piece was uploaded; 0: unknown.
	anewMillis int64
	// surplus is by how many bytes the log exceeded the archive when they were first compared. A new
	// leader may have compacted less than the former one, and must not upload erased records again.
	surplus int64
	// removed is the result of the last comparison, which was made for the state in compared.
	removed  bool
	compared comparison
	known    bool // surplus is set

	uploadTimes archive.UploadTimes
}

type comparison struct {
	start, logBytes int64
	committed       metadata.Stamp
}

// ages returns archive.Leader's Rested and SinceAnew.
func (p past) ages(now time.Time) (rested, sinceAnew time.Duration) {
	rested, sinceAnew = math.MaxInt64, math.MaxInt64
	if !p.uploaded.IsZero() {
		rested = time.Since(p.uploaded)
	}
	if p.anewMillis != 0 { // a time in the future must not put the deadline off
		sinceAnew = now.Sub(time.UnixMilli(p.anewMillis)).Abs()
	}
	return rested, sinceAnew
}

func (u *Uploader) pastOf(v *partitionView) past {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.pastLocked(v)
}

func (u *Uploader) pastLocked(v *partitionView) past {
	p := u.mu.pasts[v.id]
	if p.epoch != v.epoch { // another leader may have uploaded the log anew
		return past{epoch: v.epoch, uploaded: p.uploaded}
	}
	return p
}

func (u *Uploader) updatePast(v *partitionView, change func(*past)) past {
	u.mu.Lock()
	defer u.mu.Unlock()
	p := u.pastLocked(v)
	change(&p)
	u.mu.pasts[v.id] = p
	return p
}

// recordIn records a job that has not failed.
func (j *job) recordIn(p *past) {
	if j.committed && j.plan.Anew {
		*p = past{epoch: p.epoch, uploaded: p.uploaded, known: true}
		if len(j.pieces) > 0 {
			p.anewMillis = j.pieces[0].UploadedMillis
		}
	}
	if j.usedStore && (j.complete || !j.committed) {
		p.uploaded = time.Now()
	}
}

// measureCompaction fills in v.Predates and v.Removed.
func (u *Uploader) measureCompaction(v *partitionView) error {
	v.Predates, v.Removed = false, false
	if v.Pointer.Bytes == 0 || v.Start < v.LocalStart || v.Start >= v.Pointer.End || v.End < v.Pointer.End {
		return nil
	}
	if err := v.log.Load(); err != nil {
		return err
	}
	v.Predates = v.log.MayRevive()
	if !v.MayErase() || v.log.Removals().Compacted() <= v.Start {
		return nil
	}
	p, state := u.pastOf(v), comparison{v.Start, v.Bytes, v.Pointer.Committed}
	if p.compared != state {
		spans, err := spansOf(v.log, v.Start, v.Pointer.End)
		if err != nil {
			return err
		}
		surplus := archive.SpanBytes(spans) - v.Pointer.Bytes
		p = u.updatePast(v, func(p *past) {
			if !p.known {
				p.surplus, p.known = max(0, surplus), true
			}
			p.compared, p.removed = state, surplus != 0 && surplus != p.surplus
		})
	}
	v.Removed, v.Reach = p.removed, v.log.Compactor().Reach()
	return nil
}

// learnAge reads from the catalog when the archive's first piece was uploaded, if the job is about
// to upload the log anew without knowing that. It then plans the job again.
func (j *job) learnAge(ctx context.Context) error {
	if !j.Removed || j.Predates || j.SinceAnew != math.MaxInt64 {
		return nil
	}
	c, err := stored.Partition{Store: j.u.o.Store, ID: j.id}.Catalog(ctx, j.Pointer.Catalog)
	if stored.Gone(err) || err == nil && len(c.Pieces) == 0 {
		return nil
	} else if err != nil {
		return err
	}
	j.u.updatePast(j.partitionView, func(p *past) { p.anewMillis = c.Pieces[0].UploadedMillis })
	return j.makePlan(ctx)
}
