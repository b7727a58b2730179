package commitlog

import (
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A hole is a range of offsets whose records a repair has discarded. Empty batches, called fillers,
// occupy its offsets. Backups and mirrors treat a higher log start offset as a user's request to
// delete records, and they may have the last copy of the lost ones. So the log start offset
// advances past a hole only when retention would have deleted the original records.

// RepairHoleRange returns a range of offsets that spans the log's holes. It is empty if there are
// none, or after MarkHolesRepaired. It loads the log only if the log has had holes.
func (l *Log) RepairHoleRange() incomplete.Range {
	m := l.IncompleteMark()
	all := m.HoleRange()
	if all.To <= l.Start() || !m.HasHoles() && l.Load() == nil && l.gaps.holesRepaired.get() >= int64(m.LossPoint.Epoch) {
		return incomplete.Range{}
	}
	return all
}

// MarkHolesRepaired records that a search of RepairHoleRange has found no hole left, so that the
// search is not repeated after a restart. The incomplete.LossPoint must remain, for replicas that
// return later.
func (l *Log) MarkHolesRepaired() error {
	if err := l.readyToWrite(); err != nil {
		return err
	}
	l.writer.mu.Lock() // so that a move cannot switch directories meanwhile
	defer l.writer.mu.Unlock()
	return l.gaps.holesRepaired.raise(l.fs(), l.path(), int64(l.IncompleteMark().LossPoint.Epoch))
}

// hasExpired reports whether the first of segs, which ends at the offset end, is older than age. If
// it ends with a hole, its timestamps do not show the age of the lost records. But those records
// are older than the repair, which wrote the file, and older than the next segment.
func (r *retention) hasExpired(segs []*segment, end int64, age time.Duration, now time.Time) (bool, error) {
	s, holes := segs[0], r.dir().log.IncompleteMark().HoleRange()
	old, err := s.olderThan(age, now)
	if err != nil || end <= holes.From || end > holes.To {
		return old, err
	}
	if newest, _, err := s.maxTime(); err != nil || newest >= 0 && !old {
		return false, err
	}
	if written, err := s.modified(); err != nil || now.UnixMilli()-written > age.Milliseconds() {
		return err == nil, err
	}
	if len(segs) == 1 || segs[1].size.Load() == 0 {
		return false, nil
	}
	return segs[1].olderThan(age, now)
}

// dropFillersOverArchive removes the fillers that a repair has just put before a tiered log's first
// segment, because they would hide the archived records from readers. The repair itself cannot
// always determine that a log is tiered.
func (r *recovery) dropFillersOverArchive() error {
	first, m := r.gaps.lost.get(), r.dir.log.IncompleteMark()
	n := slices.Index(r.Bases, first)
	if !r.o.Config.Archive.Tiered || n < 0 || !m.HasHoles() || r.recordedStart() >= first {
		return nil
	}
	for _, s := range r.segs[:n] { // the log may have been rebuilt since an earlier repair
		if only, err := s.hasOnlyFillers(); err != nil || !only {
			return err
		}
	}
	fsys, dir := r.dir.fs, r.dir.path
	if n == 0 && r.gaps.archived.get() < first { // the repair of release 0.5.0 recorded a deletion
		if err := r.gaps.deleted.set(fsys, dir, r.recordedStart()); err != nil {
			return err
		}
	}
	if err := r.gaps.archived.raise(fsys, dir, first); err != nil {
		return err
	}
	for _, s := range r.segs[:n] {
		if err := removeFiles(fsys, dir, s.base); err != nil {
			return err
		}
		r.segs, r.Bases, r.infos = r.segs[1:], r.Bases[1:], r.infos[1:]
	}
	r.snapshots = slices.DeleteFunc(r.snapshots, func(at int64) bool { return at < first })
	return r.dir.sync()
}

func (s *segment) hasOnlyFillers() (bool, error) {
	const largest = 1 << 20 // there is one filler for each leader epoch
	if s.size.Load() > largest {
		return false, nil
	}
	rest, err := files.Read(s.dir.fs, s.path, largest)
	for b, after, bad := batch.SplitFirst(rest); bad == nil && b.IsGapFiller(); b, after, bad = batch.SplitFirst(rest) {
		rest = after
	}
	return len(rest) == 0, err
}
