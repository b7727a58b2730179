package replica

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A follower whose log predates a metadata recovery compares its batches with the leader's; see
// replication.Follower.CompareBatches. A fetch would count towards the ISR, so the partition is
// left out of requests until then. The comparison runs on its own goroutines, because it waits for
// two disks.

const batchCompareWorkers = 4 // per session

// ErrLogInfoUnavailable means that a broker cannot determine the requested information about its
// log, so there is no use in asking it again.
var ErrLogInfoUnavailable = errors.New("the broker cannot provide the requested information about its log")

// LogSampleRequest asks a leader to describe its log at an offset.
type LogSampleRequest struct {
	TopicID   uuid.UUID
	Partition int32
	Epoch     metadata.LeaderEpoch // the leader epoch that the follower expects
	Offset    int64
}

// HandleLogSampleRequest handles a follower's LogSampleRequest. It reads the disk.
func (s *Set) HandleLogSampleRequest(q LogSampleRequest) (replication.LogSample, error) {
	p, err := s.ByID(q.TopicID, q.Partition)
	if err != nil {
		return replication.LogSample{}, err
	}
	r := p.role.Load()
	if err := errors.Join(r.checkLeader(), r.checkEpoch(q.Epoch)); err != nil {
		return replication.LogSample{}, err
	}
	sample, err := SampleLog(p.log, q.Offset)
	switch now := p.role.Load(); {
	case now.meta.LeaderEpoch != q.Epoch: // another leader may have written what was read
		err = now.notLeaderError()
	case files.IsCorrupt(err):
		err = ErrLogInfoUnavailable
	}
	return sample, err
}

// SampleLog describes a log at an offset.
func SampleLog(log *commitlog.Log, offset int64) (replication.LogSample, error) {
	end := log.End()
	h, err := log.FirstBatchHeader(offset, end)
	s := replication.LogSample{
		Start: log.Start(), LocalStart: log.LocalStart(), End: end, Epoch: metadata.LeaderEpoch(log.EpochAt(offset)),
	}
	if h != nil {
		s.Batch = incomplete.Range{From: h.BaseOffset(), To: h.NextOffset()}
		s.Producer, s.CRC, s.Rewritten = h.ProducerID(), h.CRC(), commitlog.RewrittenByCompaction(h)
	}
	return s, err
}

// runBatchComparisons compares the queued partitions with the leader's logs, until ctx ends.
func (s *session) runBatchComparisons(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.compareWake:
		}
		s.f.mu.Lock()
		due := slices.Collect(maps.Keys(s.toCompare))
		clear(s.toCompare)
		s.f.mu.Unlock()
		tasks.RunParallel(batchCompareWorkers, len(due), func(i int) { s.compareBatches(ctx, due[i]) })
	}
}

func (s *session) compareBatches(ctx context.Context, d *followedPartition) {
	p, set, machine := d.p, s.f.all.set, d.snapshot()
	if ctx.Err() != nil || machine.Phase() != replication.PhaseComparingBatches || !p.isFollowerIn(d.machine.Epoch) {
		return
	}
	var ownErr error
	own := func(offset int64) (sample replication.LogSample, _ error) {
		sample, ownErr = SampleLog(p.log, offset)
		return sample, ownErr
	}
	log := p.logState()
	action, err := machine.CompareBatches(log, own, func(offset int64) (replication.LogSample, error) {
		if set.sampleOf == nil {
			return replication.LogSample{}, ErrLogInfoUnavailable
		}
		ctx, cancel := context.WithTimeout(ctx, changeTimeout)
		defer cancel()
		return set.sampleOf(ctx, s.f.source, LogSampleRequest{p.TopicID(), p.index, d.machine.Epoch, offset})
	})
	if errors.Is(err, ErrLogInfoUnavailable) {
		set.dirs.ScheduleScrub(p.log) // the scrubber at least reports a difference
		action, err = replication.FollowerAction{Kind: replication.ActionFinishComparison}, nil
	}
	d.handling.Lock()
	defer d.handling.Unlock()
	switch {
	case ownErr != nil:
		s.handleWriteError(d, ownErr)
	case err != nil || p.log.End() != log.End:
		s.logger(d).Debug("log is not compared with the leader's yet", "err", err)
		s.f.backOff(d)
	default:
		s.executeAction(d, action, &protocol.FollowerFetchResult{})
		timeutil.Wake(s.f.wake)
	}
}
