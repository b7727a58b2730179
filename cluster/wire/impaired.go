package wire

import (
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

// EncodeImpairmentReport returns the message for what a broker has measured.
func EncodeImpairmentReport(r impairment.HealthReport) *PbMeasured {
	m := &PbMeasured{
		Disks: string(r.DiskFault), BehindNanos: int64(r.MetadataStall), SyncNanos: int64(r.SyncLatency), LateNanos: int64(r.TimerDelay),
		Written: r.Load.Written, Moved: r.Load.Transferred, Backlog: r.Load.Backlog,
	}
	for _, p := range r.Peers {
		m.Peers = append(m.Peers, &PbProbed{
			Broker: int32(p.ID), Answers: p.Responding, Silent: p.Silent, Deaf: p.ReverseSilent, Lost: int32(p.Lost),
			RoundTripNanos: int64(p.RoundTrip),
		})
	}
	return m
}

// Decode is the inverse of EncodeImpairmentReport.
func (m *PbMeasured) Decode() impairment.HealthReport {
	r := impairment.HealthReport{
		DiskFault: impairment.Cause(m.GetDisks()), MetadataStall: time.Duration(m.GetBehindNanos()),
		SyncLatency: time.Duration(m.GetSyncNanos()), TimerDelay: time.Duration(m.GetLateNanos()),
		Load: impairment.BrokerLoad{Written: m.GetWritten(), Transferred: m.GetMoved(), Backlog: m.GetBacklog()},
	}
	for _, p := range m.GetPeers() {
		r.Peers = append(r.Peers, impairment.PeerReport{
			ID: metadata.BrokerID(p.GetBroker()), Responding: p.GetAnswers(), Silent: p.GetSilent(), ReverseSilent: p.GetDeaf(),
			Lost: int(p.GetLost()), RoundTrip: time.Duration(p.GetRoundTripNanos()),
		})
	}
	return r
}

// SetImpairmentReport adds a report to a heartbeat.
func (q *PbHeartbeat) SetImpairmentReport(r impairment.HealthReport) {
	q.Measured, q.CannotWrite, q.Stuck = EncodeImpairmentReport(r), r.DiskFault != "", r.DiskFault == impairment.CauseMetadataUnwritable
}

// ImpairmentReport returns the report in a heartbeat.
func (q *PbHeartbeat) ImpairmentReport() impairment.HealthReport {
	r := q.GetMeasured().Decode()
	switch {
	case q.GetStuck():
		r.DiskFault = impairment.CauseMetadataUnwritable
	case q.GetCannotWrite():
		r.DiskFault = impairment.CauseLogDirUnwritable
	}
	return r
}

// EncodeImpairments returns the message for the controller's impairment state. It contains ages
// instead of times, because the brokers' clocks differ.
func EncodeImpairments(s *impairment.State, now time.Time) *PbVerdict {
	m := &PbVerdict{NamedOnly: s.ReportOnly}
	for _, b := range s.Brokers {
		m.Brokers = append(m.Brokers, &PbImpaired{
			Broker: int32(b.ID), Cause: string(b.Cause), Recovering: b.Recovering,
			Evidence: b.Evidence, AgeMillis: now.Sub(b.Since).Milliseconds(),
		})
	}
	for _, l := range s.Links {
		m.Links = append(m.Links, &PbImpairedLink{
			A: int32(l.A), B: int32(l.B), Lossy: l.Cause == impairment.CausePacketLoss, Recovering: l.Recovering,
		})
	}
	return m
}

// Decode is the inverse of EncodeImpairments, for a state that the given controller has sent.
func (m *PbVerdict) Decode(controller metadata.BrokerID, now time.Time) impairment.State {
	s := impairment.State{Controller: controller, ReportOnly: m.GetNamedOnly()}
	for _, b := range m.GetBrokers() {
		s.Brokers = append(s.Brokers, impairment.Broker{
			ID: metadata.BrokerID(b.GetBroker()), Cause: impairment.Cause(b.GetCause()), Recovering: b.GetRecovering(),
			Evidence: b.GetEvidence(), Since: now.Add(-time.Duration(b.GetAgeMillis()) * time.Millisecond),
		})
	}
	for _, l := range m.GetLinks() {
		cause := impairment.CauseUnreachable
		if l.GetLossy() {
			cause = impairment.CausePacketLoss
		}
		s.Links = append(s.Links, impairment.Link{
			A: metadata.BrokerID(l.GetA()), B: metadata.BrokerID(l.GetB()), Cause: cause, Recovering: l.GetRecovering(),
		})
	}
	return s
}
