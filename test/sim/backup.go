package sim

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
)

// backupDriver takes backups and collects garbage on the controller, like internal/archive/backup in the
// product. It delays no transaction, so the consistency of a backup depends on archive.NoTxnEndedBetween
// alone.
type backupDriver struct {
	*activeController
	writing, collecting bool
}

const (
	backupWindow        = 300 * time.Millisecond
	backupUploadTimeout = 1500 * time.Millisecond
	gcInterval          = 500 * time.Millisecond
)

// every runs a step periodically, until the world begins to shut down.
func (b *backupDriver) every(d time.Duration, step func()) {
	b.n.schedule(b.n.w.between(d/2, d*3/2), func() {
		if b.n.controller == b.activeController && !b.n.w.stopping {
			step()
			b.every(d, step)
		}
	})
}

// nowMillis is wrong by up to a second, which is about the lifetime of a backup.
func (b *backupDriver) nowMillis() int64 { return b.n.mono().Add(b.n.skew / 3600).UnixMilli() }

// barrier passes a current image to then, or nil if this broker is not the controller.
func (b *backupDriver) barrier(then func(*metadata.Image)) {
	b.n.proposeOne(metadata.SyncTxns{}, func(err error) {
		if err != nil || b.n.controller != b.activeController || b.n.w.raft.leader != b.n {
			then(nil)
			return
		}
		then(b.n.image)
	})
}

// gather sends a request to the leader of each partition that is backed up. It calls then once,
// when all have responded or the limit has passed. Later responses are dropped.
func (b *backupDriver) gather(im *metadata.Image, limit time.Duration,
	ask func(leader *node, p part, reply func(archive.UploadReport)), then func(map[part]archive.UploadReport),
) {
	reports, missing := map[part]archive.UploadReport{}, 1
	count := func(n int) {
		if missing > 0 {
			if missing -= min(n, missing); missing == 0 {
				then(maps.Clone(reports))
			}
		}
	}
	for _, p := range b.n.w.parts {
		t, ok := im.TopicByID(p.topic)
		if !ok || !p.policy(b.n.w).Backup {
			continue
		}
		reports[p] = archive.UploadReport{PartitionID: p.id(), Failure: "no answer"}
		if leader := b.n.w.nodeByID(t.Partitions[p.index].Leader); leader != nil {
			missing++
			b.n.txns().call(leader, func(reply func(func())) {
				ask(leader, p, func(r archive.UploadReport) { reply(func() { reports[p] = r; count(1) }) })
			})
		}
	}
	b.n.schedule(limit, func() { count(missing) })
	count(1)
}

// takeBackup starts a backup. It retries immediately if a transaction has ended during the window.
func (b *backupDriver) takeBackup(tries int) {
	if b.writing || !b.n.w.o.Store.Backup && b.n.w.o.DeleteRetention == 0 {
		return
	}
	b.writing = true
	b.barrier(func(before *metadata.Image) {
		if b.writing = before != nil; !b.writing {
			return
		}
		slow := backupWindow / 2 * time.Duration(b.n.w.rng.IntN(3)/2) // a third of the windows are long
		position := func(n *node, p part, reply func(archive.UploadReport)) {
			n.await(backupWindow, func() bool { return n.image.Index() >= metadata.LastTxnEndIndex(before) }, func() {
				n.schedule(n.w.between(0, slow), func() { reply(n.txns().position(p)) })
			})
		}
		b.gather(before, backupWindow, position, func(positions map[part]archive.UploadReport) {
			b.barrier(func(after *metadata.Image) {
				if after != nil && archive.NoTxnEndedBetween(before, after) {
					b.finishBackup(after, positions)
					return
				}
				b.writing = false
				if after != nil && tries > 1 {
					b.takeBackup(tries - 1)
				}
			})
		})
	})
}

// await calls then as soon as ok holds, or never if that takes too long.
func (n *node) await(limit time.Duration, ok func() bool, then func()) {
	const poll = 5 * time.Millisecond
	if ok() {
		then()
	} else if limit > 0 {
		n.schedule(poll, func() { n.await(limit-poll, ok, then) })
	}
}

// position returns a leader's end offset for the backup, during the window. The leader pauses its
// uploads until it has archived that range.
func (n txnDriver) position(p part) archive.UploadReport {
	report := archive.UploadReport{PartitionID: p.id(), Failure: "it does not lead"}
	r := n.leading(p.inTxn())
	if r == nil || r.leader.IsVerifyingLog(n.mono()) {
		return report
	}
	at := archive.LeaderLogPosition{HighWatermark: r.log.HighWatermark(), End: r.log.End()}
	at.HighWatermarkMayLag = at.HighWatermark < r.leader.EpochStart()
	for k := range metadata.UnsyncedTxnsOf(n.image).All() {
		for _, d := range metadata.UnsyncedTxnsOf(n.image).Decisions(k.ID, p.inTxn()) {
			l, _ := n.ViewProducer(k.ID, p.inTxn(), d.ProducerID)
			if _, lost := l.DecisionOfLostMarker(); lost {
				return report
			}
			at.HasTxnOutcome = true
		}
	}
	n.uploadsFrom = n.w.now + backupWindow/3
	report.Epoch, report.Start, report.End, report.Failure = r.view.LeaderEpoch, r.log.Start(), at.BackupEndOffset(), ""
	return report
}

// uploadTo makes the archive end at the backup's end offset, and reports the pointer.
func (n txnDriver) uploadTo(p part, report archive.UploadReport, reply func(archive.UploadReport)) {
	r := n.replicas[p]
	if report.Failure != "" || r == nil {
		return
	}
	r.requestSync()
	n.await(backupUploadTimeout, func() bool {
		n.uploadsFrom = n.w.now + tickEvery
		return n.replicas[p] == r && r.view.LeaderEpoch == report.Epoch && !r.uploading &&
			min(r.log.HighWatermark(), r.log.SyncedEnd()) >= report.End
	}, func() {
		archiver{r}.startUpload(report.End, func(err error) {
			report.Pointer = r.pointer
			if err != nil && err != errIdle {
				report.Failure = err.Error()
			}
			reply(report)
		})
	})
}

func (b *backupDriver) finishBackup(im *metadata.Image, positions map[part]archive.UploadReport) {
	w := b.n.w
	losses := lossesIn(w)
	upload := func(n *node, p part, reply func(archive.UploadReport)) {
		if at, ok := positions[p]; ok && at.Failure == "" {
			n.txns().uploadTo(p, at, reply)
		} else {
			reply(archive.UploadReport{PartitionID: p.id(), Failure: "it was not cut"})
		}
	}
	b.gather(im, backupUploadTimeout, upload, func(reports map[part]archive.UploadReport) {
		backup := b.newBackup(im)
		for _, p := range slices.SortedFunc(maps.Keys(reports), part.compare) {
			c, reason := reports[p].ToBackupRange(im)
			w.logf("cut of %s-%d: %d to %d %s", p.name, p.index, c.Start, c.End, reason)
			backup.Ranges, backup.Partial = append(backup.Ranges, c), backup.Partial || c.Lagging
		}
		if w.chance(0.1) {
			backup.ExpiresMillis = 0
		}
		b.write(backup, func(error) {})
		if !backup.Partial && lossesIn(w) == losses {
			w.store.checkConsistent(backup)
		}
	})
}

func (b *backupDriver) newBackup(im *metadata.Image) *archive.Backup {
	now := b.nowMillis()
	return &archive.Backup{
		Image: im,
		Name:  archive.NewObjectName(im, b.n.w.rng.Uint64()), TimeMillis: now,
		ExpiresMillis: now + b.n.w.o.Store.BackupRetention.Milliseconds(),
	}
}

func (b *backupDriver) write(p *archive.Backup, done func(error)) {
	object, err := p.Encode()
	if err != nil {
		b.n.w.fail("%v", err)
		return
	}
	written := func(err error) {
		b.writing = false
		done(err)
	}
	b.barrier(func(im *metadata.Image) {
		if im == nil {
			written(errNotCoordinator)
			return
		}
		b.n.w.store.put(b.n, archive.ObjectKey{Kind: archive.KindBackup, Name: p.Name}, object, written)
	})
}

// garbageCollector runs one garbage collection. Each step is a store request or a barrier, and any
// failure ends the collection.
type garbageCollector struct {
	*backupDriver
	s      *store
	done   func(ok bool)
	needed *archive.GCLiveSet
}

func (b *backupDriver) collectGarbage(done func(ok bool)) {
	if b.collecting {
		return
	}
	b.collecting = true
	x := &garbageCollector{backupDriver: b, s: b.n.w.store, done: func(ok bool) { b.collecting = false; done(ok) }}
	x.permit(func(im *metadata.Image) {
		x.needed = archive.NewGCLiveSet(im)
		x.scan(func(heads []archive.BackupHeader) {
			if archive.NeedsInterimBackup(1, heads, b.nowMillis(), gcInterval.Milliseconds()) {
				x.writeInterim()
			} else {
				x.expire()
			}
		})
	})
}

func (x *garbageCollector) then(next func()) func(error) {
	return func(err error) {
		if err != nil {
			x.done(false)
			return
		}
		next()
	}
}

func (x *garbageCollector) permit(next func(*metadata.Image)) {
	x.barrier(func(im *metadata.Image) {
		if im == nil {
			x.done(false)
			return
		}
		next(im)
	})
}

func (x *garbageCollector) scan(next func([]archive.BackupHeader)) {
	var heads []archive.BackupHeader
	x.s.request(x.n, func() (failed error) {
		for _, k := range x.s.list(archive.BackupsPrefix) {
			h, err := archive.DecodeBackupHeader(k.Name, x.s.objects[k.String()])
			heads, failed = append(heads, h), errors.Join(failed, err)
		}
		return failed
	}, x.then(func() { next(heads) }))
}

// writeInterim first waits for a backup that is being written.
func (x *garbageCollector) writeInterim() {
	if x.writing {
		x.n.schedule(10*time.Millisecond, x.writeInterim)
		return
	}
	x.writing = true
	x.barrier(func(im *metadata.Image) {
		x.writing = im != nil
		if im == nil {
			x.done(false)
			return
		}
		p := x.newBackup(im)
		p.Partial, p.Interim = true, true
		x.write(p, x.then(x.expire))
	})
}

func (x *garbageCollector) expire() {
	x.scan(func(heads []archive.BackupHeader) {
		x.permit(func(im *metadata.Image) {
			plan, err := archive.PlanGC(im, heads, x.nowMillis(), nil)
			if err != nil {
				x.n.w.logf("broker %d does not sweep: %v", x.n.id, err)
				x.done(false)
				return
			}
			x.n.w.logf("broker %d sweeps: %+v", x.n.id, plan)
			var expired []archive.ObjectKey
			for _, name := range plan.Expired {
				expired = append(expired, archive.ObjectKey{Kind: archive.KindBackup, Name: name})
			}
			x.s.request(x.n, func() error { return x.readBackups(plan) }, x.then(func() { x.remove(expired, x.collect) }))
		})
	})
}

func (x *garbageCollector) readBackups(plan archive.GCPlan) error {
	for i, name := range slices.Concat(plan.Horizons, plan.Roots) {
		switch p := x.s.backupsByName[name]; {
		case p == nil:
			return errStore
		case i < len(plan.Horizons):
			x.needed.KeepBackupAndLaterUploads(p)
		default:
			x.needed.KeepBackup(p)
		}
	}
	return nil
}

func (x *garbageCollector) collect() {
	var garbage []archive.ObjectKey
	x.s.request(x.n, func() error {
		objects := x.s.list(archive.TopicsPrefix)
		for _, p := range x.n.w.parts {
			read := func(name metadata.ObjectName) (*archive.Catalog, error) { return x.s.catalog(p.id(), name) }
			keys, _ := x.needed.DeletableObjects(p.id(), objects, read) // what cannot be read stays
			garbage = append(garbage, keys...)
		}
		return nil
	}, x.then(func() { x.remove(garbage, func() { x.done(true) }) }))
}

func (x *garbageCollector) remove(keys []archive.ObjectKey, next func()) {
	if len(keys) == 0 {
		next()
		return
	}
	x.permit(func(*metadata.Image) { x.s.remove(x.n, keys, x.then(next)) })
}
