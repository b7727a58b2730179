package upload

import (
	"context"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// Compaction keeps no list of what it has removed, and each replica compacts independently. But a
// data object has the same bytes as the log. So to detect removed records, the leader compares the
// size of the archive with that of the same offsets on its disk, which needs no request and also
// works after a restart.

// uploadHistory is what a leader remembers of a partition's earlier uploads, even while the
// partition is idle. Losing it costs one early upload, and one read of the catalog.
type uploadHistory struct {
	epoch    metadata.LeaderEpoch
	uploaded time.Time // when the last job that used the store ended
	// resetMillis is when the archive's first data object was uploaded, or 0 if that is unknown.
	resetMillis int64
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
	committed       metadata.ArchiveVersion
}

// ages returns the values for SinceUpload and SinceReset in archive.UploadPlanner.
func (p uploadHistory) ages(now time.Time) (sinceUpload, sinceReset time.Duration) {
	sinceUpload, sinceReset = math.MaxInt64, math.MaxInt64
	if !p.uploaded.IsZero() {
		sinceUpload = time.Since(p.uploaded)
	}
	if p.resetMillis != 0 { // a time in the future must not postpone the deadline
		sinceReset = now.Sub(time.UnixMilli(p.resetMillis)).Abs()
	}
	return sinceUpload, sinceReset
}

func (u *Uploader) historyOf(v *partitionView) uploadHistory {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.historyLocked(v)
}

func (u *Uploader) historyLocked(v *partitionView) uploadHistory {
	p := u.mu.histories[v.id]
	if p.epoch != v.epoch { // another leader may have uploaded the full log again
		return uploadHistory{epoch: v.epoch, uploaded: p.uploaded}
	}
	return p
}

func (u *Uploader) updateHistory(v *partitionView, change func(*uploadHistory)) uploadHistory {
	u.mu.Lock()
	defer u.mu.Unlock()
	p := u.historyLocked(v)
	change(&p)
	u.mu.histories[v.id] = p
	return p
}

// recordIn records a job that has not failed.
func (j *job) recordIn(p *uploadHistory) {
	if j.committed && j.plan.Reset {
		*p = uploadHistory{epoch: p.epoch, uploaded: p.uploaded, known: true}
		if len(j.dataObjects) > 0 {
			p.resetMillis = j.dataObjects[0].UploadedMillis
		}
	}
	if j.usedStore && (j.complete || !j.committed) {
		p.uploaded = time.Now()
	}
}

// measureCompaction sets v.CatalogOutdated and v.ArchiveHasRemoved.
func (u *Uploader) measureCompaction(v *partitionView) error {
	v.CatalogOutdated, v.ArchiveHasRemoved = false, false
	if v.Pointer.Bytes == 0 || v.Start < v.LocalStart || v.Start >= v.Pointer.End || v.End < v.Pointer.End {
		return nil
	}
	if err := v.log.Load(); err != nil {
		return err
	}
	v.CatalogOutdated = v.log.MayResurrectRecords()
	if !v.ShouldEraseCompactedRecords() || v.log.TombstoneRemovals().CompactedBelow() <= v.Start {
		return nil
	}
	p, state := u.historyOf(v), comparison{v.Start, v.Bytes, v.Pointer.Committed}
	if p.compared != state {
		spans, err := spansOf(v.log, v.Start, v.Pointer.End)
		if err != nil {
			return err
		}
		surplus := archive.TotalSpanBytes(spans) - v.Pointer.Bytes
		p = u.updateHistory(v, func(p *uploadHistory) {
			if !p.known {
				p.surplus, p.known = max(0, surplus), true
			}
			p.compared, p.removed = state, surplus != 0 && surplus != p.surplus
		})
	}
	v.ArchiveHasRemoved, v.CompactedUpTo = p.removed, v.log.Compactor().CompactedUpTo()
	return nil
}

// loadResetTime reads from the catalog when the archive's first data object was uploaded, if the
// job is about to upload the full log without knowing that time. It then plans the job again.
func (j *job) loadResetTime(ctx context.Context) error {
	if !j.ArchiveHasRemoved || j.CatalogOutdated || j.SinceReset != math.MaxInt64 {
		return nil
	}
	c, err := storereader.PartitionReader{Store: j.u.o.Store, ID: j.id}.ReadCatalog(ctx, j.Pointer.Catalog)
	if storereader.IsMissingOrCorrupt(err) || err == nil && len(c.DataObjects) == 0 {
		return nil
	} else if err != nil {
		return err
	}
	j.u.updateHistory(j.partitionView, func(p *uploadHistory) { p.resetMillis = c.DataObjects[0].UploadedMillis })
	return j.makePlan(ctx)
}
