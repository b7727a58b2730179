package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ready returns a healthy cluster that passes the production checklist.
func ready() *Snapshot {
	s := healthySnapshot()
	inRacks("a", "b", "c")(s)
	s.Archive = ArchiveReports{{
		Broker: 1, Store: "s3://b", BackupDefault: true, Topics: []kctlmsg.ArchivedTopic{{Name: "t", Backup: true}},
		Backups: &kctlmsg.BackupStatus{Enabled: true, IntervalMs: 1000},
	}}
	return s
}

// inRacks gives the cluster a broker for each rack. Only the first three vote.
func inRacks(racks ...string) fault {
	return func(s *Snapshot) {
		s.Brokers, s.Nodes = nil, map[int32]kctlmsg.Node{}
		for i, rack := range racks {
			id := int32(i + 1)
			s.Brokers = append(s.Brokers, kctlmsg.Broker{ID: id, State: "alive", Rack: rack})
			s.Nodes[id] = kctlmsg.Node{ID: id, Archive: true, HasMemoryLimit: new(true)}
		}
	}
}

func TestProductionChecks(t *testing.T) {
	tried := map[string]bool{}
	for name, c := range map[string]struct {
		cause fault
		want  []string // the id of each finding, and a part of its texts
	}{
		"ready":            {func(*Snapshot) {}, nil},
		"two brokers":      {inRacks("a", "b"), []string{"small-cluster add 1 broker "}},
		"no racks":         {inRacks("a", "", ""), []string{"rack-missing brokers 2 and 3"}},
		"a new difference": {differing(0), []string{"settings-changing default log.retention.ms=-1"}},
		"no memory limit": {
			onBroker2(func(n *kctlmsg.Node) { n.HasMemoryLimit = new(false) }), []string{"no-memory-limit broker 2"},
		},
		"no webhook": {
			onBroker2(func(n *kctlmsg.Node) { n.Notify = &kctlmsg.NotifyConfig{Heartbeat: true} }),
			[]string{"no-notifications karst.notify.url"},
		},
		"neither a webhook nor metrics": {
			func(s *Snapshot) {
				for id, n := range s.Nodes {
					n.Notify = &kctlmsg.NotifyConfig{NoMetrics: true}
					s.Nodes[id] = n
				}
			},
			[]string{"no-notifications will not trigger any alert"},
		},
		"no object store":   {func(s *Snapshot) { s.Archive = ArchiveReports{{}} }, []string{"no-backups no object store"}},
		"no report from it": {func(s *Snapshot) { s.Archive = nil }, nil}, // reported when the snapshot is gathered
		"backups are off": {
			func(s *Snapshot) { s.Archive[0].BackupDefault = false }, []string{"no-backups karst.backup=true"},
		},
		"backups on request": {
			func(s *Snapshot) { s.Archive[0].Backups.IntervalMs = 0 }, []string{"no-backups only on demand"},
		},
		"only tiered": {
			func(s *Snapshot) { s.Archive[0].Topics[0].Backup = false }, []string{"topic-without-backup topic t"},
		},
		"Apache Kafka": {func(s *Snapshot) { s.Cluster, s.Archive = Cluster{}, nil }, []string{"not-checked racks"}},
	} {
		s := ready()
		c.cause(s)
		found := RunChecks(s, ProductionChecks())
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
