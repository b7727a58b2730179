package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
)

// The winner of an unclean election reports that the partition may have lost records. Only the
// replicas that were last in the ISR or the ELR can determine whether it has, so the report lists
// these former members. When one of them is back in sync, the reporting broker asks it where its
// log had ended. If that log was complete, and the partition has all of it, nothing was lost, and
// the report is dismissed.
//
// A former member remembers that end only in memory. After a second restart its log is just a
// replica of the new leader's and is no evidence, so the report then stays.

// lossConfirmation is a Set's state for both sides of that exchange.
type lossConfirmation struct {
	ask  func(context.Context, metadata.BrokerID, PreElectionLogEndRequest) (replication.EpochEnd, error)
	runs []uuid.UUID   // storage.BrokerRunHistory.KnownRuns, from before this run was registered
	more chan struct{} // an image was applied
}

// PreElectionLogEndRequest asks a replica where its log ended before an unclean election.
type PreElectionLogEndRequest struct {
	TopicID     uuid.UUID
	Partition   int32
	Elected     metadata.LeaderEpoch // the epoch that the election began
	Incarnation string               // the incarnation of the replica's broker at that time
}

// formerEnd is the end of a complete log when it was first found outside the ISR and the ELR.
type formerEnd struct {
	replication.EpochEnd
	knownLossEpoch metadata.LeaderEpoch // the log has followed the winners of unclean elections up to this epoch
}

// formerMembersOf returns the former ISR and ELR members for the election that has turned the state
// before into after. There are none if this broker has missed a state in between.
func (s *Set) formerMembersOf(p *Partition, before, after *metadata.Partition) *storage.FormerISR {
	if before.Leader != metadata.NoBroker || before.Unverified || before.LeaderEpoch+1 != after.LeaderEpoch ||
		after.Ingest.SourceOwnsLog() {
		return nil
	}
	w := &storage.FormerISR{TopicID: p.TopicID().String(), ElectionEpoch: int32(after.LeaderEpoch), Incarnations: map[int32]string{}}
	for _, id := range slices.Concat(before.ISR, before.ELR) {
		if b, ok := s.Image().Broker(id); ok && id != s.self {
			w.Incarnations[int32(id)] = b.Incarnation.String()
		}
	}
	return w
}

// noteFormerEnd records the end of the log if m makes the replica ineligible. It is called before
// the replica takes its role from m.
func (p *Partition) noteFormerEnd(old *role, m *metadata.Partition) {
	opened := old.meta.LeaderEpoch < 0
	if old.err != nil || isInISROrELR(m, p.env.self) || !opened && !isInISROrELR(&old.meta, p.env.self) {
		return
	}
	var end *formerEnd
	mayHaveLostEnd := opened && p.env.powerLoss && !p.env.syncedBefore.Contains(p.Topic())
	if now := p.log.IncompleteMark(); now.Causes == 0 && !mayHaveLostEnd {
		last := replication.EpochEnd{Epoch: metadata.LeaderEpoch(p.log.LastEpoch()), End: p.log.End()}
		end = &formerEnd{last, metadata.LeaderEpoch(now.LossPoint.Epoch)}
	}
	p.formerEnd.Store(end)
}

// PreElectionLogEnd handles a PreElectionLogEndRequest. Errors: ErrLogInfoUnavailable, and those of
// ByID.
func (s *Set) PreElectionLogEnd(q PreElectionLogEndRequest) (replication.EpochEnd, error) {
	p, err := s.ByID(q.TopicID, q.Partition)
	if err != nil {
		return replication.EpochEnd{}, err
	}
	end := p.formerEnd.Load()
	sameDisk := slices.ContainsFunc(s.lossConfirm.runs, func(id uuid.UUID) bool { return id.String() == q.Incarnation })
	if !sameDisk || end == nil || max(end.Epoch, end.knownLossEpoch) >= q.Elected {
		return replication.EpochEnd{}, ErrLogInfoUnavailable
	}
	return end.EpochEnd, nil
}

// awaitsFormerMember reports whether this leader has reported that records may be lost from its log
// end on, and the report lists the given broker as a former member. A leadership transfer to that
// broker needs no second report.
func (s *Set) awaitsFormerMember(p *Partition, id metadata.BrokerID) bool {
	return slices.ContainsFunc(s.dirs.LossReports(), func(l storage.LossReport) bool {
		return l.FormerISR != nil && l.Partition == p.index && l.FormerISR.Incarnations[int32(id)] != "" &&
			l.From == p.log.End() && l.FormerISR.TopicID == p.TopicID().String()
	})
}

// dismissFalseLossReports queries the former members that are back in sync, and dismisses the data
// loss reports that they disprove, until ctx ends.
func (s *Set) dismissFalseLossReports(ctx context.Context) {
	heard := map[PreElectionLogEndRequest]bool{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.lossConfirm.more:
		}
		var falseReports []string
		var failed error
		losses := s.dirs.LossReports()
		for _, l := range losses {
			ok, err := s.isFalseLossReport(ctx, l, heard)
			if ok {
				s.logger.Info("no record was lost: the partition has all records of the replica that was last in sync",
					"topic", l.Topic, "partition", l.Partition)
				falseReports = append(falseReports, l.ID)
			} else if err != nil {
				failed = err
			}
		}
		if len(losses) == 0 {
			clear(heard)
		}
		if err := errors.Join(failed, s.dirs.DismissLosses(falseReports)); err != nil {
			s.logger.Debug("reports of lost records are checked again", "err", err)
			timeutil.Wake(s.lossConfirm.more)
		}
		timeutil.Sleep(ctx.Done(), time.Second/4) // images can arrive by the thousand
	}
}

// isFalseLossReport asks the former members in a data loss report whether anything was lost. It
// adds the requests whose responses do not disprove the loss to heard.
func (s *Set) isFalseLossReport(ctx context.Context, l storage.LossReport, heard map[PreElectionLogEndRequest]bool) (bool, error) {
	p, _ := s.Get(l.Topic, l.Partition) // nil if the replica has gone
	if p == nil || l.FormerISR == nil || l.FormerISR.TopicID != p.TopicID().String() {
		return false, nil
	}
	r := p.role.Load()
	if r.err != nil || !slices.Contains(r.meta.ISR, s.self) {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for _, id := range r.meta.ISR {
		q := PreElectionLogEndRequest{p.TopicID(), p.index, metadata.LeaderEpoch(l.FormerISR.ElectionEpoch), l.FormerISR.Incarnations[int32(id)]}
		if q.Incarnation == "" || heard[q] {
			continue
		}
		last, err := s.lossConfirm.ask(ctx, id, q)
		if err != nil && !errors.Is(err, ErrLogInfoUnavailable) {
			return false, err
		}
		if err == nil && p.hasRecordsUpTo(last, l.From) {
			return true, nil
		}
		heard[q] = true
	}
	return false, nil
}

// hasRecordsUpTo reports whether the log has, or once had, all records of a log that ends at last.
// The parameter elected is this log's end offset at its election.
func (p *Partition) hasRecordsUpTo(last replication.EpochEnd, elected int64) bool {
	mine := p.endOf(last.Epoch)
	if mine.Epoch < 0 { // one of the logs is empty, or retention has deleted that epoch
		return last.End == elected && elected <= p.log.Start()
	}
	return mine.Epoch == last.Epoch && mine.End >= last.End
}
