package kafkatools

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/util/uuid"
)

func quorumTool() Tool {
	return Tool{
		name: "kafka-metadata-quorum", usage: "describe the metadata quorum (Kafka-compatible)", operands: true,
		options: commonOptions(
			toolOption{"status", switchOption, "show a summary of the quorum"},
			toolOption{"replication", switchOption, "show one line for each voter and observer"},
			toolOption{"human-readable", switchOption, "with --replication: show elapsed times instead of timestamps"},
			toolOption{"controller-id", unsupportedOption, managedVoters},
			toolOption{"controller-directory-id", unsupportedOption, managedVoters},
			bootstrapController,
		),
		examples: []string{
			"kctl kafka-metadata-quorum --bootstrap-server localhost:9092 describe --status",
			"kctl kafka-metadata-quorum --bootstrap-server localhost:9092 describe --replication",
		},
		run: func(a *toolCall) error {
			return a.dispatch(subcommands{"describe": describeQuorum, "add-controller": votersAreManaged, "remove-controller": votersAreManaged})
		},
	}
}

const managedVoters = "Karst selects voters from the brokers automatically; start or decommission a broker instead"

func votersAreManaged(context.Context, *toolCall, *admin.Client) error {
	return toolError(managedVoters)
}

type quorumReplica = kmsg.DescribeQuorumResponseTopicPartitionReplicaState

// describedQuorum is the response to DescribeQuorum.
type describedQuorum struct {
	kmsg.DescribeQuorumResponseTopicPartition
	leader quorumReplica
	nodes  []kmsg.DescribeQuorumResponseNode
}

func fetchQuorum(ctx context.Context, l *admin.Client) (*describedQuorum, error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{{Topic: metadata.QuorumTopic, Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}}}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err == nil {
		err = exit.KafkaError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := exit.KafkaError(p.ErrorCode, p.ErrorMessage); err != nil {
				return nil, err
			}
			if i := slices.IndexFunc(p.CurrentVoters, func(r quorumReplica) bool { return r.ReplicaID == p.LeaderID }); i >= 0 {
				return &describedQuorum{p, p.CurrentVoters[i], resp.Nodes}, nil
			}
		}
	}
	return nil, toolError("the metadata quorum has no leader")
}

func describeQuorum(ctx context.Context, a *toolCall, l *admin.Client) error {
	q, err := fetchQuorum(ctx, l)
	if err != nil {
		return err
	}
	if a.has("replication") {
		quorumReplication(a, q)
		return nil
	}
	cluster, err := describeCluster(ctx, l, false)
	if err == nil {
		quorumStatus(a, cluster.ClusterID, q)
	}
	return err
}

func quorumStatus(a *toolCall, clusterID string, q *describedQuorum) {
	slowest := q.leader
	for _, v := range q.CurrentVoters {
		if v.LogEndOffset < slowest.LogEndOffset {
			slowest = v
		}
	}
	lagMillis := max(q.leader.LastCaughtUpTimestamp-slowest.LastCaughtUpTimestamp, 0)
	if slowest.ReplicaID != q.LeaderID && slowest.LastCaughtUpTimestamp < 0 {
		lagMillis = -1
	}
	line := func(name string, value any) { a.print("%-24s%v", name+":", value) }
	line("ClusterId", clusterID)
	line("LeaderId", q.LeaderID)
	line("LeaderEpoch", q.LeaderEpoch)
	line("HighWatermark", q.HighWatermark)
	line("MaxFollowerLag", q.leader.LogEndOffset-slowest.LogEndOffset)
	line("MaxFollowerLagTimeMs", lagMillis)
	line("CurrentVoters", q.replicasJSON(q.CurrentVoters))
	line("CurrentObservers", q.replicasJSON(q.Observers))
}

// replicasJSON writes replicas as JSON, with the spaces that Kafka's tool has.
func (q *describedQuorum) replicasJSON(replicas []quorumReplica) string {
	var all []string
	for _, r := range replicas {
		text := fmt.Sprintf(`"id": %d`, r.ReplicaID)
		if dir := uuid.UUID(r.ReplicaDirectoryID); !dir.IsZero() {
			text += fmt.Sprintf(`, "directoryId": %q`, dir)
		}
		var endpoints []string
		for _, n := range q.nodes {
			for _, e := range n.Listeners {
				if n.NodeID == r.ReplicaID {
					endpoints = append(endpoints, strconv.Quote(e.Name+"://"+net.JoinHostPort(e.Host, fmt.Sprint(e.Port))))
				}
			}
		}
		if len(endpoints) > 0 {
			text += `, "endpoints": [` + strings.Join(endpoints, ", ") + "]"
		}
		all = append(all, "{"+text+"}")
	}
	return "[" + strings.Join(all, ", ") + "]"
}

func quorumReplication(a *toolCall, q *describedQuorum) {
	when := func(ms int64) any {
		if ms >= 0 && a.has("human-readable") {
			return fmt.Sprintf("%d ms ago", max(a.s.Now().UnixMilli()-ms, 0))
		}
		return ms
	}
	rows := [][]any{{"NodeId", "DirectoryId", "LogEndOffset", "Lag", "LastFetchTimestamp", "LastCaughtUpTimestamp", "Status"}}
	add := func(r quorumReplica, status string) {
		rows = append(rows, []any{
			r.ReplicaID, uuid.UUID(r.ReplicaDirectoryID), r.LogEndOffset, max(q.leader.LogEndOffset-r.LogEndOffset, 0),
			when(r.LastFetchTimestamp), when(r.LastCaughtUpTimestamp), status,
		})
	}
	add(q.leader, "Leader")
	for _, r := range q.CurrentVoters {
		if r.ReplicaID != q.LeaderID {
			add(r, "Follower")
		}
	}
	for _, r := range q.Observers {
		add(r, "Observer")
	}
	a.printPadded(rows, "\t")
}
