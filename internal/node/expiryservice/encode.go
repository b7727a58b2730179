package expiryservice

import (
	"time"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
)

func encode(m expiry.PeerMessage) *wire.PbAgree {
	p := &wire.PbAgree{
		Reports: map[int32]*wire.PbAgree_Report{}, ReportsHash: uint64(m.Hash),
		Wall: m.Wall.UnixMilli(), Steady: m.Steady.UnixMilli(), Ran: m.Ran.UnixMilli(),
	}
	for id, r := range m.Reports {
		p.Reports[int32(id)] = &wire.PbAgree_Report{Incarnation: r.Incarnation[:], Static: r.Static}
	}
	for _, downtime := range m.Pauses {
		p.Pauses = append(p.Pauses, &wire.PbAgree_Pause{From: downtime.From.UnixMilli(), To: downtime.To.UnixMilli()})
	}
	return p
}

func decode(p *wire.PbAgree) expiry.PeerMessage {
	m := expiry.PeerMessage{
		Reports: map[metadata.BrokerID]expiry.SettingsReport{}, Hash: expiry.ReportsHash(p.GetReportsHash()),
		Wall: time.UnixMilli(p.GetWall()), Steady: time.UnixMilli(p.GetSteady()), Ran: time.UnixMilli(p.GetRan()),
	}
	for id, r := range p.GetReports() {
		report := expiry.SettingsReport{Static: r.GetStatic()}
		copy(report.Incarnation[:], r.GetIncarnation())
		m.Reports[metadata.BrokerID(id)] = report
	}
	for _, downtime := range p.GetPauses() {
		m.Pauses = append(m.Pauses, expiry.Downtime{From: time.UnixMilli(downtime.GetFrom()), To: time.UnixMilli(downtime.GetTo())})
	}
	return m
}
