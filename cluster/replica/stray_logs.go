package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// This file gathers information about stray logs, and executes the decisions of
// replication.DecideStrayRetention.

const (
	minStrayBackoff = 250 * time.Millisecond
	maxStrayBackoff = 10 * time.Second
)

// QuarantineStrays turns the logs on disk that the metadata does not assign to this broker into
// stray logs. Call it once, after the set has applied an image that is known to be current
// (quorum.Barrier): with a stale image, it would quarantine the logs of newer topics.
func (s *Set) QuarantineStrays() error {
	s.applying.Lock() // a newer image could assign a log that is about to be quarantined
	defer s.applying.Unlock()
	var strays []files.TopicPartition
	im := s.Image()
	for _, f := range s.dirs.LogsFoundAtStartup() {
		t, ok := im.Topic(f.Topic)
		// An import by an older release leaves Kafka's share state topic on disk without adding it
		// to the metadata.
		if metadata.IsKafkaOnlyInternal(f.Topic) || !ok && f.Topic == metadata.ShareStateTopic {
			continue
		}
		if ok && int(f.Partition) < len(t.Partitions) && slices.Contains(t.Partitions[f.Partition].Replicas, s.self) {
			continue // a log with another topic id was quarantined when the topic was opened
		}
		s.logger.Warn("found a log for an unknown partition; keeping it as a stray log",
			"topic", f.Topic, "partition", f.Partition, "dir", f.Dir)
		strays = append(strays, f.TopicPartition)
	}
	s.strays.removed.markCaughtUp()
	defer timeutil.Wake(s.strays.more)
	return s.dirs.QuarantineLogs(strays...)
}

// StrayCoverageRequest asks a partition's leader whether the replicas have all records of a stray log.
type StrayCoverageRequest struct {
	TopicID   uuid.UUID
	Partition int32
	Last      commitlog.EpochEnd // see commitlog.ReadEndOffsetOffline
}

// StrayCoverage is the response to a StrayCoverageRequest.
type StrayCoverage = replication.StrayCoverage

// The responses to a StrayCoverageRequest.
const (
	CoverageComplete             = replication.CoverageComplete
	CoveragePending              = replication.CoveragePending
	CoverageIncomplete           = replication.CoverageIncomplete
	CoverageCommittedRecordsLost = replication.CoverageCommittedRecordsLost
)

// CheckStrayCoverage reports whether the replicas of a partition that this broker leads have all
// records of another broker's stray log. Errors: those of ByID and Partition.EndOffsetForEpoch.
func (s *Set) CheckStrayCoverage(q StrayCoverageRequest) (StrayCoverage, error) {
	p, err := s.ByID(q.TopicID, q.Partition)
	if err != nil {
		return "", err
	}
	m, epoch := &p.role.Load().meta, metadata.LeaderEpoch(q.Last.Epoch)
	mine, err := p.EndOffsetForEpoch(epoch, m.LeaderEpoch)
	if err != nil {
		return "", err
	}
	b, missing := p.log.IncompleteMark().LossPoint, mine.Epoch != q.Last.Epoch || mine.End < q.Last.End
	switch {
	case b.Epoch > q.Last.Epoch && (missing && b.Offset < q.Last.End || !b.Holes.Empty() && b.Holes.From < q.Last.End) &&
		b != incomplete.LossPoint{}:
		return CoverageCommittedRecordsLost, nil
	case m.UnderReplicated():
		return CoveragePending, nil
	case q.Last.End <= p.log.Start():
		return CoverageComplete, nil
	case missing || predatesRewind(m, q.Last):
		return CoverageIncomplete, nil
	case p.log.HighWatermark() < q.Last.End:
		return CoveragePending, nil
	}
	return CoverageComplete, nil
}

// predatesRewind reports whether a log is from before a rewind, so that its leader epochs may now
// belong to other records.
func predatesRewind(m *metadata.Partition, last commitlog.EpochEnd) bool {
	return metadata.LeaderEpoch(last.Epoch) < m.Rewind.Epoch && m.Rewind != metadata.IngestRewind{}
}

// StrayLog is a stray log, with the reason why it has not been deleted.
type StrayLog struct {
	storage.StrayLog
	Reason string // a full clause
}

// StrayLogs lists this broker's stray logs. It reads the disk.
func (s *Set) StrayLogs() (all []StrayLog) {
	im := s.Image()
	for _, stray := range s.dirs.StrayLogs() {
		reason := s.strays.statusOf(stray.Path).reason
		if reason == "" || stray.HasKeepFile {
			_, reason = replication.DecideStrayRetention(s.strays.infoOf(im, stray))
		}
		if t, known := im.TopicByID(stray.TopicID); known {
			stray.Topic = t.Name
		}
		all = append(all, StrayLog{stray, reason})
	}
	return all
}

// strayCleaner deletes the stray logs that are known not to be needed.
type strayCleaner struct {
	set           *Set
	removed       *RemovedReplicas
	checkCoverage func(context.Context, metadata.BrokerID, StrayCoverageRequest) (StrayCoverage, error)
	more          chan struct{} // signalled when a retention decision may have changed
	mu            struct {
		sync.Mutex
		statuses map[string]strayStatus // by the path of the stray log
	}
}

// strayStatus is the result of the last check of a stray log.
type strayStatus struct {
	reason string              // why the log is not deleted
	final  bool                // checking again would give the same result
	last   *commitlog.EpochEnd // the log's last epoch and end; nil until read
}

func (j *strayCleaner) configure(s *Set, o Options) {
	j.set, j.checkCoverage, j.more = s, o.CheckStrayCoverage, make(chan struct{}, 1)
	j.removed = cmp.Or(o.RemovedReplicas, NewRemovedReplicas(o.BrokerID))
}

func (j *strayCleaner) statusOf(path string) strayStatus {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.statuses[path]
}

// run checks the stray logs whenever more is signalled, and again with a backoff while any decision
// is not final.
func (j *strayCleaner) run(ctx context.Context) {
	var again <-chan time.Time
	backoff := timeutil.Backoff{First: minStrayBackoff, Max: maxStrayBackoff}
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
			again = time.After(backoff.Delay(repeats))
		}
	}
}

func (j *strayCleaner) checkAll(ctx context.Context) (open bool) {
	statuses := map[string]strayStatus{}
	for _, stray := range j.set.dirs.StrayLogs() {
		v := j.statusOf(stray.Path)
		if !v.final && ctx.Err() == nil {
			v = j.checkStray(ctx, stray, v.last)
			open = open || !v.final
		}
		statuses[stray.Path] = v
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.statuses = statuses
	return open
}

// infoOf returns what is known about a stray log without reading it or asking the partition's
// leader.
func (j *strayCleaner) infoOf(im *metadata.Image, stray storage.StrayLog) replication.StrayLogInfo {
	info := replication.StrayLogInfo{
		Broker: j.set.self, HasKeepFile: stray.HasKeepFile, ServedInThisRun: stray.ActiveThisRun, RebuildIndex: stray.RebuildIndex,
		ImageIndex: im.Index(),
	}
	info.Reassignment, info.TopicDeleted = j.removed.reassignedOrDeleted(partitionID(stray.TopicID, stray.Partition))
	t, known := im.TopicByID(stray.TopicID)
	info.TopicDeleted = info.TopicDeleted && !known // a restore brings a topic back with its id
	if known && stray.Partition >= 0 && int(stray.Partition) < len(t.Partitions) {
		info.Partition = &t.Partitions[stray.Partition]
	}
	return info
}

// checkStray decides a stray log's retention, and executes the decision. last comes from the log's
// previous strayStatus.
func (j *strayCleaner) checkStray(ctx context.Context, stray storage.StrayLog, last *commitlog.EpochEnd) strayStatus {
	im := j.set.Image()
	info := j.infoOf(im, stray)
	retention, reason := replication.DecideStrayRetention(info)
	var err error
	if retention == replication.StrayRetentionAskLeader {
		last, err = j.fetchCoverage(ctx, im, stray, last, &info)
		retention, reason = replication.DecideStrayRetention(info)
	}
	switch retention {
	case replication.StrayRetentionDeleteNow:
		err = j.set.dirs.DeleteStrayLog(stray, reason)
	case replication.StrayRetentionUntilPruned, replication.StrayRetentionOneWeek:
		err = j.set.dirs.ReleasePreRebuildLog(stray)
	}
	switch {
	case err != nil:
		return strayStatus{reason: reason + "; the last attempt failed: " + err.Error(), last: last}
	case stray.HasKeepFile: // the reason is not stored, because an operator may remove the file
		return strayStatus{final: true}
	}
	return strayStatus{
		reason: reason,
		final:  retention != replication.StrayRetentionPending && retention != replication.StrayRetentionAskLeader,
		last:   last,
	}
}

// fetchCoverage asks the leader whether it has the stray log's records, and sets info.Coverage. If
// that reveals a loss, all stray logs of the partition are kept. It reads the stray log's end
// unless last already holds it, and returns that end.
func (j *strayCleaner) fetchCoverage(ctx context.Context, im *metadata.Image, stray storage.StrayLog,
	last *commitlog.EpochEnd, info *replication.StrayLogInfo,
) (*commitlog.EpochEnd, error) {
	if last == nil {
		end, err := j.set.dirs.StrayLogEnd(stray)
		if info.Corrupt = files.IsCorrupt(err); info.Corrupt {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		last = &end
	}
	coverage, err := j.compare(ctx, info.Partition, stray, *last)
	if err == nil && coverage == CoverageCommittedRecordsLost {
		t, _ := im.TopicByID(stray.TopicID)
		settings := j.set.settings(im, t.Name)
		stray.Topic, info.AllowsUncleanElection = t.Name, settings.Topic.Replication.UncleanElection
		err = errors.Join(j.set.keepStraysOf(t.ID, stray.Partition, settings), j.reportLoss(stray, last.End))
	}
	if err == nil {
		info.Coverage = coverage
	}
	return last, err
}

// compare asks the leader about all records of a stray log, and if the leader is missing some,
// about the committed ones.
func (j *strayCleaner) compare(ctx context.Context, m *metadata.Partition, stray storage.StrayLog, last commitlog.EpochEnd,
) (StrayCoverage, error) {
	coverage, err := j.askLeader(ctx, m.Leader, StrayCoverageRequest{stray.TopicID, stray.Partition, last})
	committed, known := j.set.dirs.StrayLogCommittedEnd(stray, last)
	if err != nil || coverage != CoverageIncomplete || !known || predatesRewind(m, committed) {
		return coverage, err
	}
	switch coverage, err = j.askLeader(ctx, m.Leader, StrayCoverageRequest{stray.TopicID, stray.Partition, committed}); coverage {
	case CoverageComplete:
		return CoverageIncomplete, err
	case CoverageIncomplete:
		return CoverageCommittedRecordsLost, err
	}
	return coverage, err
}

func (j *strayCleaner) reportLoss(stray storage.StrayLog, end int64) error {
	if stray.RebuildIndex > 0 { // the leader has already reported the loss
		return nil
	}
	return j.set.dirs.ReportLossInStrayLog(stray, incomplete.Loss{
		From: incomplete.UnknownOffset, To: end,
		Reason: "the leader was missing records that a former replica had",
	})
}

func (j *strayCleaner) askLeader(ctx context.Context, leader metadata.BrokerID, q StrayCoverageRequest) (StrayCoverage, error) {
	if leader == j.set.self {
		return j.set.CheckStrayCoverage(q)
	}
	if leader == metadata.NoBroker || j.checkCoverage == nil {
		return "", errors.New("the partition has no leader")
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return j.checkCoverage(ctx, leader, q)
}
