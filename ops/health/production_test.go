package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/private"
)

// ready is a sound cluster that passes the checklist for production.
func ready() *Snapshot {
	s := sound()
	inRacks("a", "b", "c")(s)
	s.Archive = Archive{{
		Broker: 1, Store: "s3://b", BackupDefault: true, Topics: []private.ArchivedTopic{{Name: "t", Backup: true}},
		Backups: &private.BackupStatus{Enabled: true, IntervalMs: 1000},
	}}
	return s
}

// inRacks gives the cluster a broker for each rack. Only the first three vote.
func inRacks(racks ...string) fault {
	return func(s *Snapshot) {
		s.Brokers, s.Nodes = nil, map[int32]private.Node{}
		for i, rack := range racks {
			id := int32(i + 1)
			s.Brokers = append(s.Brokers, private.Broker{ID: id, State: "alive", Rack: rack})
			s.Nodes[id] = private.Node{ID: id, Archive: true, HasMemoryLimit: new(true)}
		}
	}
}

func TestChecklistForProduction(t *testing.T) {
	both := func(a, b fault) fault { return func(s *Snapshot) { a(s); b(s) } }
	minISR1 := func(s *Snapshot) { s.Topics[0].MinISR = 1 }
	apart := placed(1, []int32{1, 3, 4}, []int32{1, 3, 4})
	tried := map[string]bool{}
	for name, c := range map[string]struct {
		cause fault
		want  []string // the id of each finding, and a part of its texts
	}{
		"ready":        {func(*Snapshot) {}, nil},
		"two brokers":  {inRacks("a", "b"), []string{"small-cluster add 1 broker "}},
		"two replicas": {both(placed(1, all[:2], all[:2]), minISR1), []string{"two-replicas reassign t -r 3"}},
		"one replica":  {placed(1, all[:1], all[:1]), nil}, // the check singleReplica has it
		"min ISR":      {minISR1, []string{"low-min-isr topic t min.insync.replicas=2"}},
		"third replica not copied yet": {
			both(minISR1, func(s *Snapshot) { s.Topics[0].Partitions[0].Adding = all[2:] }), nil,
		},
		"no racks":  {inRacks("a", "", ""), []string{"rack-missing brokers 2 and 3"}},
		"one rack":  {inRacks("a", "a", "a"), []string{"rack-holds-quorum at least three racks"}},
		"two racks": {inRacks("a", "a", "b", "b"), []string{"rack-holds-quorum at least three racks"}},
		"a rack to spare": {
			inRacks("a", "a", "b", "c"), []string{"rack-shared rebalance", "rack-holds-quorum upgrade"},
		},
		"a spare in the same rack": {
			both(inRacks("a", "a", "b", "c", "a"), apart), []string{"rack-holds-quorum upgrade"},
		},
		"no memory limit": {
			onBroker2(func(n *private.Node) { n.HasMemoryLimit = new(false) }), []string{"no-memory-limit broker 2"},
		},
		"an earlier release": {
			onBroker2(func(n *private.Node) { n.HasMemoryLimit = nil }), []string{"not-checked limit of broker 2"},
		},
		"no object store":   {func(s *Snapshot) { s.Archive = Archive{{}} }, []string{"no-backups no object store"}},
		"no report from it": {func(s *Snapshot) { s.Archive = nil }, nil}, // the gatherer reports that
		"backups are off": {
			func(s *Snapshot) { s.Archive[0].BackupDefault = false }, []string{"no-backups karst.backup=true"},
		},
		"backups on request": {
			func(s *Snapshot) { s.Archive[0].Backups.IntervalMs = 0 }, []string{"no-backups only on request"},
		},
		"only tiered": {
			func(s *Snapshot) { s.Archive[0].Topics[0].Backup = false }, []string{"topic-without-backup topic t"},
		},
		"hidden topics": {func(s *Snapshot) { s.Topics = nil }, []string{"not-checked 1 partition"}},
		"Apache Kafka":  {func(s *Snapshot) { s.Cluster, s.Archive = Cluster{}, nil }, []string{"not-checked racks"}},
	} {
		s := ready()
		c.cause(s)
		found := Examine(s, ProductionChecks())
		if !slices.EqualFunc(found, c.want, func(f Finding, want string) bool {
			id, text, _ := strings.Cut(want, " ")
			tried[id] = true
			return f.ID == id && strings.Contains(fmt.Sprintln(f.Subject, f.Evidence, f.Fix), text)
		}) {
			t.Errorf("%s: %+v, want %q", name, found, c.want)
		}
	}
	for _, c := range ProductionChecks() {
		if !tried[c.ID] {
			t.Errorf("no fault causes %s", c.ID)
		}
	}
}
