package controller

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// Broker 1 was the only ISR member, and has restarted with an unverified log.
func TestIntactLogIsElectedOverMarkedLog(t *testing.T) {
	const waits = metadata.NoBroker
	older, intact := LogEnd{End: 100, Causes: incomplete.CauseOlderDisk}, LogEnd{End: 1000}
	repaired, missing := LogEnd{End: 1000, Causes: incomplete.CauseRepaired, FirstHole: 50},
		LogEnd{End: 1000, Unservable: true, BeforeCorruption: true}
	for name, c := range map[string]struct {
		ends   []LogEnd // by broker; the others are silent
		waited time.Duration
		leader metadata.BrokerID
		behind bool
	}{
		"older":                       {[]LogEnd{older, {End: 900}, intact}, 0, 3, true},
		"older, and as long":          {[]LogEnd{older, {End: 100}, {End: 100}}, 0, 2, true},
		"older, and the longest":      {[]LogEnd{older, {End: 9}, {}}, 0, 1, false},
		"all are older":               {[]LogEnd{older, {End: 200, Causes: incomplete.CauseOlderDisk}, older}, 0, 2, false},
		"one may have more":           {[]LogEnd{older, intact}, time.Second, waits, false},
		"it stays away":               {[]LogEnd{older, intact}, AbsentReplicaWait, 2, true},
		"no intact one is there":      {[]LogEnd{older, older}, time.Hour, waits, false},
		"the real disk may return":    {[]LogEnd{{Causes: incomplete.CauseNewDisk}, intact, intact}, time.Hour, waits, false},
		"repaired":                    {[]LogEnd{repaired, intact}, 0, 2, false},
		"repaired, and longer":        {[]LogEnd{repaired, {End: 900}, {}}, 0, 2, true},
		"nobody has its holes":        {[]LogEnd{repaired, {End: 50}, {}}, 0, 1, false},
		"missing":                     {[]LogEnd{missing, intact}, 0, 2, false},
		"missing, and had more":       {[]LogEnd{missing, {End: 900}, {}}, time.Hour, waits, false},
		"missing, of unknown length":  {[]LogEnd{{Unservable: true}, intact, intact}, time.Hour, waits, false},
		"whole":                       {[]LogEnd{{End: 100}, {Epoch: 1, End: 110, HighWatermark: 90}}, 0, 1, false},
		"whole, but shown to be less": {[]LogEnd{{End: 100}, {End: 110, HighWatermark: 105}}, 0, 2, true},
	} {
		v, alone := threeBrokers(t).view(), []metadata.BrokerID{1}
		topic := &metadata.Topic{Name: "t", Partitions: []metadata.Partition{{
			Replicas: []metadata.BrokerID{1, 2, 3}, Leader: metadata.NoBroker,
			ISR: alone, LastKnown: alone, Unverified: true,
		}}}
		for i := range c.ends {
			c.ends[i].Replica = v.member(metadata.BrokerID(i + 1))
		}
		r, ok := v.HoldRecoveryElection(topic, 0, c.ends, c.waited)
		if ok != (c.leader != waits) || ok && (r.Leader != c.leader || r.Behind != c.behind) {
			t.Errorf("%s: %v, leader %d, behind %v", name, ok, r.Leader, r.Behind)
		}
	}
}

// Broker 1 was the only ISR member after the others had restarted. Whatever the minimum ISR is now,
// it may have been 1 then, so the others are complete only if they are known to have all that
// broker 1 had.
func TestRecoveryDoesNotTrustTheCurrentMinISR(t *testing.T) {
	for _, minimum := range []string{"", "1", "2"} {
		for last, behind := range map[LogEnd]bool{
			{Epoch: -1, Causes: incomplete.CauseNewDisk}:         true,
			{End: 50, Causes: incomplete.CauseOlderDisk}:         true,
			{End: 110, Unservable: true, BeforeCorruption: true}: true,
			{End: 100, Unservable: true, BeforeCorruption: true}: false,
			{End: 100}: false,
		} {
			v, all := threeBrokers(t).view(), []metadata.BrokerID{1, 2, 3}
			if minimum != "" {
				v.StaticConfig = map[string]string{"min.insync.replicas": minimum}
			}
			topic := &metadata.Topic{Name: "unconfigured", Partitions: []metadata.Partition{{
				Replicas: all, Leader: metadata.NoBroker, ISR: all[:1], LastKnown: all, Unverified: true,
			}}}
			ends := []LogEnd{last, {End: 100}, {End: 100}}
			for i, id := range all {
				ends[i].Replica = v.member(id)
			}
			if r, ok := v.HoldRecoveryElection(topic, 0, ends, 0); !ok || r.Behind != behind {
				t.Errorf("minimum %q, last log %+v: elected %v, behind %v", minimum, last, ok, r.Behind)
			}
		}
	}
}

// All three logs were corrupt. Broker 1 noticed first, and began to rebuild its log.
func TestEmptiedReplicaIsNotElectedOverCorruptOnes(t *testing.T) {
	for corrupt, leads := range map[LogEnd]bool{
		{Unservable: true}: false,
		{Unservable: true, BeforeCorruption: true, End: 10}: false,
		{Unservable: true, BeforeCorruption: true}:          true,
	} {
		b := candidateLogs{members: []LogEnd{{Epoch: -1, Causes: incomplete.CauseRebuilding}, corrupt, corrupt}}
		if best, _ := b.decide(time.Hour); (best != nil) != leads {
			t.Errorf("beside %+v, the leader is %+v", corrupt, best)
		}
	}
}
