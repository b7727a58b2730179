package replica

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// RecoverLogs opens the logs that im assigns to this broker, without giving them roles. It runs
// before the broker registers, because what recovery finds decides whether the broker stays in its
// ISRs. Apply reports the logs that cannot be opened.
func (s *Set) RecoverLogs(ctx context.Context, im *metadata.Image) error {
	s.retainFound(im)
	var ifMissing incomplete.Causes
	if b, known := im.Broker(s.self); known && !slices.Contains(s.dirs.BrokerRunHistory().KnownRuns, b.Incarnation) ||
		!known && len(im.Brokers()) > 0 { // a broker that was removed may have left replicas
		ifMissing = incomplete.CauseNewDisk
	}
	var requests []storage.OpenLogRequest
	for t := range im.Topics() {
		settings := sync.OnceValue(func() *Settings { return s.settings(im, t.Name) })
		for i := range t.Partitions {
			if slices.Contains(t.Partitions[i].Replicas, s.self) {
				config := settings().logConfigForIngest(t.Partitions[i].Ingest)
				// im may be older than the archive pointer or the topic's tiering, so retention and
				// compaction wait until Apply brings the current settings.
				config.SuspendCleanup = config.SuspendCleanup || s.env.remote != nil
				requests = append(requests, storage.OpenLogRequest{
					Topic: t.Name, Partition: int32(i), TopicID: t.ID,
					Config: config, MarkIfCreated: ifMissing,
				})
			}
		}
	}
	return s.dirs.OpenAll(ctx, requests, func(tp files.TopicPartition, log *commitlog.Log, err error) {
		if t, _ := im.Topic(tp.Topic); len(t.Partitions[tp.Partition].Replicas) > 1 {
			s.foundIncomplete = s.foundIncomplete || files.IsCorrupt(err) || log != nil && log.IncompleteMark().Causes.IndicatesLoss()
		}
	})
}

// FoundIncompleteLogs reports whether RecoverLogs has found a log that is missing records which
// another replica may have.
func (s *Set) FoundIncompleteLogs() bool { return s.foundIncomplete }

// Apply brings the set to the state of im. delta is the change since the previous image. The first
// call ignores delta and opens all logs that im assigns to this broker, many at a time. Only Run
// and tests call it, one call at a time.
//
// A log that cannot be opened leaves its partition offline and is no error. Apply fails only if ctx
// has ended.
func (s *Set) Apply(ctx context.Context, im *metadata.Image, delta metadata.Delta) error {
	s.applying.Lock()
	defer s.applying.Unlock()
	before := s.applied.Load()
	first := before.Index() == 0
	if first {
		delta = metadata.Diff(before, im)
	}
	s.incoming.Store(im)
	if first || len(delta.Topics)+len(delta.Brokers)+len(delta.Configs) > 0 {
		s.trackSyncedTopics(im, delta)
	}
	if first {
		s.applyThrottleRates(im)
		s.retainFound(im)
	}
	for _, c := range delta.Topics {
		if c.Before != nil && c.After == nil {
			s.removeTopic(c.Before)
		}
	}
	if delta.ThrottlesChanged() {
		s.env.reassignmentThrottles.loadFromImage(im)
	}
	s.reconfigure(im, delta.Configs)
	s.applyArchiveChanges(im, delta)
	s.beginLeaderships(im, delta.Topics)
	var opens []storage.OpenLogRequest
	for _, c := range delta.Topics {
		if c.After != nil {
			opens = s.applyTopicChange(im, c, first, opens)
		}
	}
	if len(delta.Brokers) > 0 {
		s.refreshPeers(before, im, delta.Brokers)
	}
	if err := s.openLogs(ctx, im, opens, first && s.restarted); err != nil {
		return err
	}
	s.publish(im)
	if s.dirs.HasPreRebuildLogs() {
		timeutil.Wake(s.strays.more)
	}
	timeutil.Wake(s.lossConfirm.more)
	return nil
}

// assignRole gives a partition its role from m. It adds a follower to the fetcher for its leader,
// and removes any other replica from the fetchers.
func (s *Set) assignRole(p *Partition, im *metadata.Image, m metadata.Partition) {
	old := p.role.Load()
	s.prepareIngest(p, im, m)
	behind := s.archiveCatchUpIfNeeded(p, im, old, &m)
	p.noteFormerEnd(old, &m)
	s.resolveMark(p, &m)
	p.ApplyRole(m, s.peers.peersOf(im, m.Replicas)...)
	if behind != nil {
		s.env.catchUps.add(behind)
	}
	r := p.role.Load()
	if r.err == nil && isIngestFinishing(r.meta.Ingest) {
		if p.log.SyncedEnd() < p.log.End() {
			s.env.requestSync(p.log)
		} else if !r.leads {
			s.fetchers.reportSync(p) // an earlier sync may not have been reported yet
		}
		if r.leads && r.meta.Ingest.Ending() {
			s.env.ingests.queueIngestEnd(p)
		}
	}
	if p.isBroken() {
		timeutil.Wake(s.failureWake)
	}
	switch {
	case r.leads && old.leads: // it led before, so no fetcher has it
	case r.err != nil || p.isBroken() || r.leads || r.awaitsArchive || r.meta.Leader < 0:
		s.fetchers.drop(p)
	default:
		s.fetchers.follow(p, im)
	}
}

// refreshPeers updates the partitions that have a replica on one of the changed brokers. It skips
// partitions that have changed themselves, because applyTopicChange has already updated them.
func (s *Set) refreshPeers(before, im *metadata.Image, changed []metadata.BrokerID) {
	concerned := func(id metadata.BrokerID) bool { return slices.Contains(changed, id) }
	for here := range s.byID.all() {
		t, ok := im.TopicByID(here.id)
		old, known := before.TopicByID(here.id)
		if !ok || !known {
			continue
		}
		for i := range min(len(old.Partitions), len(t.Partitions)) {
			if m := &t.Partitions[i]; sameEpochs(&old.Partitions[i], m) && slices.ContainsFunc(m.Replicas, concerned) {
				if p := here.partition(int32(i)); p != nil {
					s.assignRole(p, im, *m)
				}
			}
		}
	}
}

// beginLeaderships begins this broker's new leaderships. They come first, because their producers
// wait, and their followers fetch as soon as they have applied the same change.
func (s *Set) beginLeaderships(im *metadata.Image, changes []metadata.TopicChange) {
	for _, c := range changes {
		here, ok := s.byID.get(c.ID)
		if !ok || c.Before == nil || c.After == nil {
			continue
		}
		for i := range min(len(c.Before.Partitions), len(c.After.Partitions)) {
			if m := &c.After.Partitions[i]; becameLeader(s.self, &c.Before.Partitions[i], m) {
				if p := here.partition(int32(i)); p != nil {
					s.assignRole(p, im, *m)
				}
			}
		}
	}
}

func becameLeader(self metadata.BrokerID, before, after *metadata.Partition) bool {
	return after.Leader == self && before.Leader != self
}

// applyTopicChange gives the open partitions of a changed topic their new state, and appends the
// logs that must be opened to the given list. In the first image no partition counts as new,
// because its log may exist in a directory that is offline.
func (s *Set) applyTopicChange(im *metadata.Image, c metadata.TopicChange, first bool, opens []storage.OpenLogRequest,
) []storage.OpenLogRequest {
	t, old := c.After, 0
	if c.Before != nil {
		old = len(c.Before.Partitions)
	}
	here, ok := s.byID.get(t.ID)
	for i, m := range t.Partitions {
		if !slices.Contains(m.Replicas, s.self) {
			if ok {
				s.removeReassignedReplica(im, here, int32(i), m)
			}
			continue
		}
		if !ok {
			here, ok = newTopic(t.ID, t.Name, s.settings(im, t.Name)), true
			s.byID.put(t.ID, here)
			s.byName.put(t.Name, here)
		}
		here.grow(len(t.Partitions))
		unchecked := i < old && leavesUncheckedReplica(&c.Before.Partitions[i], &m)
		if p := here.partition(int32(i)); unchecked && p != nil && p.log != nil {
			s.dirs.ScheduleScrub(p.log) // while the former replicas still have their logs
		}
		settled := i < old && (sameEpochs(&c.Before.Partitions[i], &m) || becameLeader(s.self, &c.Before.Partitions[i], &m))
		if settled && here.partition(int32(i)) != nil {
			continue // this partition is unchanged, or beginLeaderships has updated it
		}
		if p := here.partition(int32(i)); p != nil {
			s.assignRole(p, im, m)
			continue
		}
		opens = append(opens, storage.OpenLogRequest{
			Topic: t.Name, Partition: int32(i), TopicID: t.ID,
			Config: s.logConfigFromImage(im, here.settings.Load(), partitionID(t.ID, int32(i)), m.Ingest),
			New:    !first && (i >= old || !slices.Contains(c.Before.Partitions[i].Replicas, s.self)),
		})
	}
	return opens
}

// sameEpochs reports whether two states of a partition have the same epochs. The partition epoch
// alone would not do: a topic that is created again under its old id counts partition epochs from
// 0.
func sameEpochs(a, b *metadata.Partition) bool {
	return a.PartitionEpoch == b.PartitionEpoch && a.LeaderEpoch == b.LeaderEpoch
}

// openLogs opens logs, many at a time. Each partition takes its role as soon as its log is open. If
// unverified is set, records may be missing at the end of the logs; see
// replication.LogTailVerification.
func (s *Set) openLogs(ctx context.Context, im *metadata.Image, requests []storage.OpenLogRequest, unverified bool) error {
	if len(requests) == 0 {
		return nil
	}
	return s.dirs.OpenAll(ctx, requests, func(tp files.TopicPartition, log *commitlog.Log, err error) {
		t, ok := s.byName.get(tp.Topic)
		if !ok {
			return
		}
		m, ok := im.TopicByID(t.id)
		if !ok {
			return
		}
		old := t.partition(tp.Partition)
		if old != nil { // the log is rebuilt or reopened
			if isTransient(err) && isTransient(old.role.Load().err) {
				return
			}
			leader, epoch := old.Leader()
			old.fail(&RemovedError{Leader: leader, Epoch: epoch})
		}
		if err == nil {
			// No checksum covers a batch's leader epoch. A corrupt epoch in the last batch can be found only
			// by comparing it with the partition's epoch in the metadata.
			if epoch := int32(m.Partitions[tp.Partition].LeaderEpoch); log.LastEpoch() > epoch {
				err = log.ReportUnassignedEpoch(epoch)
			}
		}
		if err != nil && ctx.Err() == nil { // otherwise the broker is shutting down
			s.logger.Error("replica is offline on this broker", "topic", tp.Topic, "partition", tp.Partition, "err", err)
		}
		p := newPartition(partitionOptions{
			topic: t, index: tp.Partition, env: s.env, log: log, openErr: err, unverified: unverified,
		})
		if old != nil && old.log != nil && !old.hasCorruptionOrHoles() {
			p.formerLossEpoch = old.log.IncompleteMark().LossPoint.Epoch
		}
		if log != nil {
			p.retainTombstones()
			p.log.StartState().SetIsLeader(p.appliesRetention)
			s.configureLog(p, im, m.Partitions[tp.Partition].Ingest) // RecoverLogs may have used older settings
		}
		s.assignRole(p, im, m.Partitions[tp.Partition])
		p.publish(s.fetchers)
		if p.isBroken() {
			timeutil.Wake(s.failureWake)
		}
	})
}

// publish makes a partition that has its role visible to requests. A follower is already fetching
// by then, and Set.OnLogSynced could not find it, so any sync until now is reported here.
func (p *Partition) publish(f *fetchers) {
	p.topic.set(p.index, p)
	f.reportSync(p)
}

// removeReassignedReplica stops a replica that was reassigned to another broker, and deletes its
// log in the background. If this broker was fenced meanwhile, an operator may have abandoned the
// replica although it was the last copy. The log is then only quarantined. The same applies after a
// reassignment that leaves a single replica which has not been checked for corruption.
func (s *Set) removeReassignedReplica(im *metadata.Image, t *topic, index int32, m metadata.Partition) {
	p := t.partition(index)
	if p == nil {
		return
	}
	t.set(index, nil)
	why := &RemovedError{Leader: m.Leader, Epoch: m.LeaderEpoch}
	if p.quarantinePending.Load() {
		s.stopAndRemoveLog(p, why, func(tp files.TopicPartition) error {
			return errors.Join(s.dirs.QuarantineLogs(tp), s.keepStrays(p))
		})
		return
	}
	how := reassignmentKindOf(s.self, &p.role.Load().meta, &m)
	if how == replication.ReassignmentCompleted && !s.fencedIn(im) && !s.fencedIn(s.Image()) {
		s.stopAndRemoveLog(p, why, s.dirs.DeleteLog)
		return
	}
	s.strays.removed.addReassigned(partitionID(t.id, index), how)
	s.stopAndRemoveLog(p, why, func(tp files.TopicPartition) error { return s.dirs.QuarantineLogs(tp) })
	timeutil.Wake(s.strays.more)
}

func (s *Set) fencedIn(im *metadata.Image) bool {
	b, ok := im.Broker(s.self)
	return !ok || b.Fenced
}

// stopAndRemoveLog stops a replica and removes its log.
func (s *Set) stopAndRemoveLog(p *Partition, why error, remove func(files.TopicPartition) error) {
	s.stopReplica(p, why)
	s.removeLog(p.topicPartition(), remove)
}

func (s *Set) stopReplica(p *Partition, why error) {
	p.fail(why)
	s.fetchers.drop(p)
}

func (s *Set) removeLog(tp files.TopicPartition, remove func(files.TopicPartition) error) {
	if err := remove(tp); err != nil {
		s.logger.Error("cannot remove this broker's replica of the partition",
			"topic", tp.Topic, "partition", tp.Partition, "err", err)
	}
}
