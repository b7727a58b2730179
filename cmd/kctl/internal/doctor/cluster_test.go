package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/clustercmd"
	"github.com/karstlog/karst/protocol/private"
)

// soundExamination is what doctor learns of two healthy brokers.
func soundExamination() *examination {
	x := &examination{
		asked: true, cluster: clustercmd.Snapshot{Cluster: private.Cluster{Controller: 1, Applied: 9}, Nodes: map[int32]private.Node{}},
	}
	for id := int32(1); id <= 2; id++ {
		x.brokers = append(x.brokers, kmsg.MetadataResponseBroker{NodeID: id, Host: "kafka_1.example"})
		x.cluster.Brokers = append(x.cluster.Brokers, private.Broker{ID: id, State: "alive"})
		x.cluster.Servers = append(x.cluster.Servers, private.Server{Broker: id, Voter: true})
		x.cluster.Nodes[id] = private.Node{
			ID: id, Applied: 9, SupportedLevel: 2, ClusterLevel: 2, Dirs: []private.Directory{{Path: "/d", Total: 10, Usable: 9}},
		}
	}
	x.second = x
	return x
}

func onBroker2(change func(*private.Node)) func(*examination) {
	return func(x *examination) {
		n := x.cluster.Nodes[2]
		change(&n)
		x.cluster.Nodes[2] = n
	}
}

func dirFault(kind string) func(*examination) {
	return onBroker2(func(n *private.Node) { n.DirProblems = []private.Dir{{Path: "/d", Kind: kind, Reason: "the cause"}} })
}

func advertising(host string) func(*examination) {
	return func(x *examination) { x.brokers[1].Host = host }
}

// brokerFaults have the finding's severity and subject, a part of its evidence, and a part of what cluster health says.
var brokerFaults = []struct {
	id, finding, evidence, health string
	cause                         func(*examination)
}{
	{"no-controller", "critical the cluster", "2 of 2 voters", "no-controller", func(x *examination) { x.cluster.Controller = -1 }},
	{"broker-down", "critical broker 2", "no answer", "no answer", func(x *examination) { delete(x.cluster.Nodes, 2) }},
	{"broker-draining", "warning broker 2", "5 of its replicas", "kctl broker drain 2 --undo", func(x *examination) {
		x.cluster.Brokers[1].State, x.cluster.Brokers[1].OutOfSync = "draining", 5
	}},
	{"dir-offline", "critical broker 2 /d", "the cause", "/d is offline: the cause", dirFault(private.DirOffline)},
	{
		"dir-offline", "critical broker 2 /d", "of level 1", "/d is offline", onBroker2(func(n *private.Node) { n.Dirs[0].Error = "of level 1" }),
	},
	{"dir-stalled", "critical broker 2 /d", "the cause", "/d is stalled", dirFault(private.DirStalled)},
	{"dir-full", "critical broker 2 /d", "the cause", "/d is full", dirFault(private.DirFull)},
	{"disk-size-unknown", "info broker 2 /d", "no size", "", onBroker2(func(n *private.Node) { n.Dirs[0].Total = 0 })},
	{
		"metadata-stalled", "critical broker 2", "the cause", "broker 2: the cause",
		onBroker2(func(n *private.Node) { n.MetadataError = "the cause" }),
	},
	{"metadata-lag", "critical broker 2", "entry 4 of 9", "", onBroker2(func(n *private.Node) { n.Applied = 4 })},
	{
		"foreign-cluster", "warning broker 2", "h:7946", "",
		onBroker2(func(n *private.Node) { n.Strangers = []private.Stranger{{Addr: "h:7946"}} }),
	},
	{
		"cluster-level", "info the cluster", "held back by broker 2", "",
		onBroker2(func(n *private.Node) { n.SupportedLevel, n.ClusterLevel = 0, 0 }),
	},
	{"listener-unusable", "critical broker 2", `""`, "", advertising("")},
	{"listener-unusable", "critical broker 2", "0.0.0.0", "", advertising("0.0.0.0")},
	{"listener-unusable", "critical broker 2", "::", "", advertising("::")},
	{"listener-unusable", "critical broker 2", "COMMAND", "", advertising("_{HOSTNAME_COMMAND}")},
	{"replica-ahead", "critical t-0 on broker 2", "offsets 3 to 7", "", func(x *examination) {
		x.logIssues = []private.Logs{{Broker: 2, Logs: []private.Log{{Topic: "t", Kind: private.LogAhead, From: 3, To: 7}}}}
	}},
}

func TestDoctorReportsFaultsOfBrokers(t *testing.T) {
	for _, c := range brokerFaults {
		run := checks()[slices.IndexFunc(checks(), func(k check) bool { return k.id == c.id })].run
		x := soundExamination()
		demandFindings(t, c.id+" without the fault", run(x))
		c.cause(x)
		found := run(x)
		demandFindings(t, c.id, found, c.finding)
		if len(found) == 1 && !strings.Contains(found[0].evidence, c.evidence) {
			t.Errorf("%s: %q lacks %q", c.id, found[0].evidence, c.evidence)
		}
		if sick := x.cluster.Issues(); (len(sick) == 0) != (c.health == "") || !strings.Contains(fmt.Sprint(sick), c.health) {
			t.Errorf("%s: cluster health says %v, want %q", c.id, sick, c.health)
		}
	}
}

func TestDoctorIgnoresMetadataLagThatPasses(t *testing.T) {
	x := soundExamination()
	onBroker2(func(n *private.Node) { n.Applied = 4 })(x)
	x.second = soundExamination()
	x.second.cluster.Applied = 20
	demandFindings(t, "caught up with the first look", checkMetadataLag(x))
}

func TestDoctorAdvisesTrimOnlyWhereItIsAllowed(t *testing.T) {
	for _, c := range []struct {
		policy         string
		internal, trim bool
	}{{"delete", false, true}, {"compact,delete", false, true}, {"compact", false, false}, {"delete", true, false}} {
		topic := "t"
		x := &examination{
			asked: true, logIssues: []private.Logs{{Logs: []private.Log{{Topic: topic, Kind: private.LogHeld, Reason: "timestamps"}}}},
			topics:  []kmsg.MetadataResponseTopic{{Topic: &topic, IsInternal: c.internal}},
			configs: map[string]map[string]string{topic: {"cleanup.policy": c.policy}},
		}
		if fix := checkHeld(x)[0].fix; strings.Contains(fix, "topic trim") != c.trim {
			t.Errorf("%+v: %s", c, fix)
		}
	}
}

func TestDoctorFindsADeadBrokerOfApacheKafka(t *testing.T) {
	x := soundExamination()
	x.cluster = clustercmd.Snapshot{}
	x.topics = []kmsg.MetadataResponseTopic{{Partitions: []kmsg.MetadataResponseTopicPartition{{Replicas: []int32{1, 2, 3}}}}}
	demandFindings(t, "by its replicas", checkBrokersDown(x), "critical broker 3")
}
