package replica

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/vfs"
)

// tenRecords returns a replica on broker 1 with ten committed batches from testTime.
func tenRecords(t *testing.T, configs map[string]string, replicas ...metadata.BrokerID) (*testBroker, *Partition) {
	s := newTestBroker(t, vfs.NewMem(1))
	s.register()
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}},
		metadata.CreateTopic{ID: newID(), Name: "t", Partitions: [][]metadata.BrokerID{replicas}, Configs: configs})
	p := s.get("t", 0)
	for i := range int64(10) {
		if _, err := p.log.AppendAsFollower(0, keyed(t, i, "k", "v", 0)); err != nil {
			t.Fatal(err)
		}
	}
	p.log.SetHighWatermark(10)
	return s, p
}

// silentController is the Lease of a broker that has never had contact with a controller.
type silentController struct{}

func (silentController) Resumed() time.Time               { return time.Time{} }
func (silentController) Confirmed() time.Time             { return time.Time{} }
func (silentController) LastControllerContact() time.Time { return time.Time{} }
func (silentController) Renew(time.Time)                  {}

func TestOnlyAConfirmedLeaderAppliesRetention(t *testing.T) {
	expect := func(who string, p *Partition, want int64) {
		t.Helper()
		err := p.log.ApplyRetention(time.Now().AddDate(1, 0, 0))
		if err != nil || p.log.Start() != want || p.log.StartState().AgreedStart() != want {
			t.Errorf("%s starts at %d, agreed are %d: %v", who, p.log.Start(), p.log.StartState().AgreedStart(), err)
		}
	}
	_, p := tenRecords(t, nil, 1)
	expect("a leader", p, 10)
	_, p = tenRecords(t, nil, 2, 1)
	expect("a follower", p, 0)
	_, p = tenRecords(t, nil, 1)
	p.env.confirmer.lease = silentController{}
	expect("an isolated leader", p, 0)
	_, p = tenRecords(t, nil, 1, 2)
	p.env.mono = func() time.Time { return time.Now().Add(time.Minute) }
	expect("a leader whom nobody follows", p, 0)

	s, _ := tenRecords(t, nil, 1)
	r := s.get("t", 0).openRequest()
	err := s.dirs.Close()
	s.start()
	log, openErr := s.dirs.Open(r.TopicPartition, r.TopicID, r.Config)
	if err := errors.Join(err, openErr); err != nil {
		t.Fatal(err)
	}
	expect("a log without a role", &Partition{log: log}, 0)
}

func TestFollowerFreesSegmentWhenLeaderHasOtherSegmentBoundaries(t *testing.T) {
	s, p := tenRecords(t, nil, 2, 1)
	stopped, last := time.Unix(0, 0), keyed(t, 10, "k", "v", 0)
	err := errors.Join(p.raiseLogStart(5), p.log.ApplyRetention(stopped))
	_, appendErr := p.log.AppendAsFollower(0, last)
	err = errors.Join(err, appendErr, p.raiseLogStart(10), p.log.ApplyRetention(stopped))
	if err != nil || p.log.Size() != int64(len(last)) {
		t.Errorf("%d bytes are left: %v", p.log.Size(), err)
	}
	s.restart()
	if got := s.get("t", 0).log.StartState().AgreedStart(); got != 10 {
		t.Errorf("after a restart, the agreed start is %d", got)
	}
}

func TestLeaderAdoptsHigherFollowerLogStartOrRequestsRebuild(t *testing.T) {
	batches := func(n int) string { return strconv.Itoa(n * len(keyed(t, 0, "k", "v", 0))) }
	const century = "3153600000000"
	for name, c := range map[string]struct {
		ms, bytes string
		agreed    int64
		rebuild   bool
	}{
		"a trim":          {"-1", "-1", 6, false},
		"kept for ever":   {"-1", "-1", 0, true},
		"young":           {century, "-1", 0, true},
		"old":             {"1", "-1", 0, false},
		"within the size": {"-1", batches(5), 0, true},
		"beyond the size": {"-1", batches(4), 0, false},
	} {
		s, p := tenRecords(t, map[string]string{"retention.ms": c.ms, "retention.bytes": c.bytes}, 1, 2)
		b, _ := s.im.Broker(2)
		to := &cursor{p: p, session: &FollowerSession{follower: Follower{Broker: 2, Epoch: BrokerEpoch(b.Incarnation)}}}
		q := fetchPosition{
			logStart: 6, agreedStart: c.agreed,
			From: 10,
		}
		if err := p.handleFetch(to, q); err != nil || p.log.Start() != c.agreed || to.resp.MustRebuild != c.rebuild {
			t.Errorf("%s: the leader starts at %d and answers %+v: %v", name, p.log.Start(), to.resp, err)
		}
	}
}

func TestFollowerKeepsAgreedStartBelowUnverifiedLogStart(t *testing.T) {
	for _, agreed := range []int64{0, 3, 5} {
		_, p := tenRecords(t, nil, 2, 1)
		a := replication.FollowerAction{HighWatermark: 10, LogStart: 5, AgreedStart: agreed}
		if err := p.adoptLeaderOffsets(&replication.Follower{}, a, 0); err != nil || p.log.Start() != 5 ||
			p.log.StartState().AgreedStart() != agreed {
			t.Errorf("%+v: it starts at %d, agreed %d: %v", a, p.log.Start(), p.log.StartState().AgreedStart(), err)
		}
	}
}

func TestOnlyAnEligibleFollowerTakesOver(t *testing.T) {
	name := controller.TopicPartition{Topic: "t"}
	for minInsync, eligible := range map[string]bool{"1": false, "2": true} {
		s, p := tenRecords(t, map[string]string{"min.insync.replicas": minInsync}, 2, 1)
		b, _ := s.im.Broker(2)
		leader := metadata.Member{Broker: 2, Incarnation: b.Incarnation}
		shrink, err := controller.View{Image: s.im}.ChangeISR(leader,
			controller.ISRChange{TopicID: p.TopicID(), ISR: []metadata.Member{leader}})
		if err != nil {
			t.Fatal(err)
		}
		s.apply(shrink)
		v := controller.View{Image: s.im}
		_, otherEpoch := v.TakeOverLeadership(1, name, 1)
		c, ok := v.TakeOverLeadership(1, name, 0)
		if ok {
			s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{c}})
		}
		if r := p.role.Load(); otherEpoch || r.leads != eligible || isInISROrELR(&r.meta, 2) == eligible {
			t.Errorf("min.insync.replicas=%s: %+v; in another epoch: %v", minInsync, r.meta, otherEpoch)
		}
	}
}
