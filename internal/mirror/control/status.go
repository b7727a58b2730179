package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// reportTimeout bounds the wait for one broker's report.
const reportTimeout = 3 * time.Second

// Status returns the status of the mirror that q names, or of all mirrors, with Address left empty.
// It works without a controller. For an unknown name it returns an empty list.
func (s *Service) Status(ctx context.Context, q kctlmsg.DescribeMirrorsRequest) kctlmsg.DescribeMirrorsResponse {
	im := s.o.Quorum.Image()
	options := mirror.StatusOptions{Delay: s.deleteDelay(), Partitions: q.Partitions}
	resp := kctlmsg.DescribeMirrorsResponse{Mirrors: []kctlmsg.Mirror{}}
	for m := range metadata.MirrorsOf(im).All() {
		if q.Name != "" && q.Name != m.Name {
			continue
		}
		gathered, unreached := s.gather(ctx, im, m,
			&wire.PbMirrorQuery{Name: m.Name, OpenTxns: q.Partitions, WithinMs: q.WithinMs})
		status := mirror.Status(im, m, gathered, options)
		if q.Partitions {
			s.checkFreezes(ctx, m, &status)
		}
		status.Settings = clientauth.Settings(m.Settings).Redacted()
		if err := s.checkTokenURL(m.Settings); err != nil {
			status.Skipped = append(status.Skipped, kctlmsg.MirrorNote{Kind: kctlmsg.MirrorNoteTokenURLNotAllowed, Text: err.Error()})
		}
		resp.Mirrors, resp.Unreachable = append(resp.Mirrors, status), append(resp.Unreachable, unreached...)
	}
	slices.Sort(resp.Unreachable)
	resp.Unreachable = slices.Compact(resp.Unreachable)
	return resp
}

// checkFreezes updates a status with the freezes that the source currently reports. The metadata
// records only which freezes were attempted, and anybody may have lifted them since.
func (s *Service) checkFreezes(ctx context.Context, m *metadata.Mirror, status *kctlmsg.Mirror) {
	attempted := slices.DeleteFunc(slices.Collect(m.Topics()), func(mt *metadata.MirrorTopic) bool { return !mt.Frozen })
	if len(attempted) == 0 {
		return
	}
	var shown map[string]bool
	if source, err := s.connect(m.MirrorHeader); err == nil {
		shown = source.frozenTopics(ctx, mirror.TopicNames(attempted))
		source.client.Close()
	}
	for i := range status.Topics {
		t := &status.Topics[i]
		if frozen, known := shown[t.Name]; known {
			t.Frozen = frozen
		} else if mt, _ := m.Topic(t.Name); mt.Frozen {
			t.FreezeUnknown = true
		}
	}
}

// gatherBrokerReports asks all brokers that are not fenced what they know about a mirror, and also
// returns those that did not respond. It accepts a report on a partition only from that partition's
// leader.
func (s *Service) gatherBrokerReports(ctx context.Context, im *metadata.Image, m *metadata.Mirror, openTxns bool,
) (g mirror.BrokerReports, unreached []int32) {
	return s.gather(ctx, im, m, &wire.PbMirrorQuery{Name: m.Name, OpenTxns: openTxns})
}

func (s *Service) gather(ctx context.Context, im *metadata.Image, m *metadata.Mirror, q *wire.PbMirrorQuery,
) (g mirror.BrokerReports, unreached []int32) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	brokers := im.Brokers()
	responses := make([]*wire.PbMirrorAnswer, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		if b.ID == s.o.Self {
			responses[i] = s.localReport(q)
		} else if !b.Fenced {
			calls.Go(func() { responses[i], _ = wire.MirrorStatusRPC.Call(ctx, s.o.Peers, b.ID, q) }) // nil if there is no response
		}
	}
	calls.Wait()
	g = mirror.BrokerReports{
		Progress: mirror.ProgressMap{}, Synced: map[mirror.TopicPartition]int64{},
		OpenTxns: map[mirror.TopicPartition][]kctlmsg.OpenTxn{},
	}
	for i, a := range responses {
		if a == nil && !brokers[i].Fenced {
			unreached = append(unreached, int32(brokers[i].ID))
		}
		g.Stale = g.Stale || a.GetStale() || m.Version < a.GetPolledVersion() // im may be missing a new topic
		if a.GetFindings() != nil {
			g.PollerReport = pollerReportFromProto(a.GetFindings())
		}
		for _, p := range a.GetPartitions() {
			t, exists := im.Topic(p.GetTopic())
			if n := p.GetPartition(); exists && n >= 0 && int(n) < len(t.Partitions) && t.Partitions[n].Leader == brokers[i].ID {
				addProgress(&g, p)
			}
		}
	}
	return g, unreached
}

// API returns the handler with which this broker responds to gatherBrokerReports on the cluster
// port.
func (s *Service) API() protocol.API {
	return wire.MirrorStatusRPC.Handler(func(c *protocol.Call, q *wire.PbMirrorQuery) {
		wire.MirrorStatusRPC.Reply(c, s.localReport(q))
	})
}

// localReport returns what this broker knows about a mirror: the progress of the partitions that it
// leads and, on the controller, what the poller has seen at the source.
func (s *Service) localReport(q *wire.PbMirrorQuery) *wire.PbMirrorAnswer {
	a := &wire.PbMirrorAnswer{}
	if q.GetWithinMs() > 0 { // first, so that the rest is at least as new
		a.Stale, a.PolledVersion = s.refreshSince(q.GetName(), time.Now().Add(-time.Duration(q.GetWithinMs())*time.Millisecond))
	}
	m, exists := metadata.MirrorsOf(s.o.Quorum.Image()).Get(q.GetName())
	if !exists {
		return a
	}
	for _, p := range s.o.Progress(m.Name) {
		part := &wire.PbMirrorProgress{
			Topic: p.Topic, Partition: p.Partition, Start: p.Start, End: p.End, HighWatermark: p.HighWatermark,
			Known: p.Known, Verified: p.Verified, SourceEnd: p.SourceEnd, LagRecords: p.LagRecords, LagNanos: int64(p.Lag),
			BytesPerSecond: p.BytesPerSecond, RecordsPerSecond: p.RecordsPerSecond, Missed: p.Missed,
			PendingStart: p.PendingStart, Problem: p.Problem, Synced: -1, LeaderEpoch: int32(p.Epoch),
			SourceStart: p.SourceStart, Lacking: p.MissingOldest, Expired: max(0, p.PendingStart-p.Start) - p.Unexpired,
			Unassessed: p.Unassessed, KeysUnchecked: p.KeysUnchecked,
		}
		if t, ok := m.Topic(p.Topic); ok && (q.GetOpenTxns() || t.State == metadata.MirrorStateStopping) {
			s.addDetails(part, t, q.GetOpenTxns())
		}
		a.Partitions = append(a.Partitions, part)
	}
	if p, polls := s.pollerOf(m.Name); polls {
		a.Findings = pollerReportToProto(p.report(m))
	}
	return a
}

// refreshSince queries the source again for any information that this broker last received before
// since. It reports whether a response is still outstanding and, on the controller, the mirror's
// last polled version.
func (s *Service) refreshSince(name string, since time.Time) (stale bool, version uint64) {
	if p, polls := s.pollerOf(name); polls {
		stale, version = p.wantPoll(since)
	}
	return !s.o.RefreshEndOffsets(name, since) || stale, version
}

func (s *Service) addDetails(to *wire.PbMirrorProgress, t *metadata.MirrorTopic, withTxns bool) {
	p, err := s.o.Replicas.ByID(t.ID, to.GetPartition())
	if err != nil {
		return
	}
	if state, err := replica.AsIngester(p).State(); err == nil {
		to.Synced = state.Synced
	}
	if withTxns {
		to.OpenTxns = openTxnsOf(p)
	}
}

func openTxnsOf(p *replica.Partition) (open []*wire.PbMirrorTxn) {
	if ends, err := p.OffsetBounds(-1); err != nil || ends.Stable >= ends.HighWatermark {
		return nil // no transaction is open; p.Producers would load the log for nothing
	}
	producers, _ := p.Producers() // an error means that the leadership has just moved
	for _, s := range producers {
		if s.TxnFirst >= 0 {
			open = append(open, &wire.PbMirrorTxn{ProducerId: s.ID, Epoch: int32(s.Epoch), Start: s.TxnFirst})
		}
	}
	return open
}

func addProgress(g *mirror.BrokerReports, p *wire.PbMirrorProgress) {
	at := mirror.TopicPartition{Topic: p.GetTopic(), Partition: p.GetPartition()}
	g.Synced[at] = p.GetSynced()
	g.Progress[at] = mirror.Progress{
		Topic: at.Topic, Partition: at.Partition, Start: p.GetStart(), End: p.GetEnd(), HighWatermark: p.GetHighWatermark(),
		Known: p.GetKnown(), Verified: p.GetVerified(), SourceEnd: p.GetSourceEnd(), LagRecords: p.GetLagRecords(),
		Lag: time.Duration(p.GetLagNanos()), BytesPerSecond: p.GetBytesPerSecond(), Missed: p.GetMissed(),
		RecordsPerSecond: p.GetRecordsPerSecond(), PendingStart: p.GetPendingStart(), Problem: p.GetProblem(),
		Epoch: metadata.LeaderEpoch(p.GetLeaderEpoch()), SourceStart: p.GetSourceStart(), MissingOldest: p.GetLacking(),
		Unexpired: max(0, p.GetPendingStart()-p.GetStart()-p.GetExpired()), Unassessed: p.GetUnassessed(),
		KeysUnchecked: p.GetKeysUnchecked(),
	}
	for _, t := range p.GetOpenTxns() {
		g.OpenTxns[at] = append(g.OpenTxns[at], kctlmsg.OpenTxn{
			Topic: at.Topic, Partition: at.Partition, ProducerID: t.GetProducerId(), Epoch: int16(t.GetEpoch()),
			Start: t.GetStart(),
		})
	}
}

func pollerReportToProto(f *mirror.PollerReport) *wire.PbMirrorFindings {
	notes := func(list []kctlmsg.MirrorNote) (out []*wire.PbMirrorNote) {
		for _, n := range list {
			out = append(out, &wire.PbMirrorNote{Topic: n.Topic, Group: n.Group, Text: n.Text, Kind: n.Kind})
		}
		return out
	}
	e := f.Extras
	return &wire.PbMirrorFindings{
		SourceError: f.SourceError, PolledMs: f.PolledMs, Waiting: notes(f.Waiting), Late: f.LateWrites,
		Groups: int64(e.Groups), Acls: int64(e.ACLs), Quotas: int64(e.Quotas), UsersToCreate: e.UsersToCreate,
		Skipped: notes(e.Skipped), MissingRights: notes(e.MissingPermissions), OffsetsDue: f.OffsetsDue,
		OffsetsCut: f.OffsetsCapped,
	}
}

func pollerReportFromProto(f *wire.PbMirrorFindings) *mirror.PollerReport {
	notes := func(list []*wire.PbMirrorNote) (out []kctlmsg.MirrorNote) {
		for _, n := range list {
			out = append(out,
				kctlmsg.MirrorNote{Topic: n.GetTopic(), Group: n.GetGroup(), Text: n.GetText(), Kind: n.GetKind()})
		}
		return out
	}
	return &mirror.PollerReport{
		SourceError: f.GetSourceError(), PolledMs: f.GetPolledMs(), Waiting: notes(f.GetWaiting()), LateWrites: f.GetLate(),
		OffsetsDue: f.GetOffsetsDue(), OffsetsCapped: f.GetOffsetsCut(),
		Extras: kctlmsg.MirrorMetadata{
			Groups: int(f.GetGroups()), ACLs: int(f.GetAcls()), Quotas: int(f.GetQuotas()),
			UsersToCreate: f.GetUsersToCreate(), Skipped: notes(f.GetSkipped()), MissingPermissions: notes(f.GetMissingRights()),
		},
	}
}
