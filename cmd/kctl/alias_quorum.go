package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/uuid"
)

func quorumAlias() alias {
	return alias{
		name: "kafka-metadata-quorum", usage: "as Kafka's tool: describe the metadata quorum", operands: true,
		options: commonOptions(
			aliasOption{"status", switchOption, "a summary of the quorum"},
			aliasOption{"replication", switchOption, "a line for each voter and observer"},
			aliasOption{"human-readable", switchOption, "with --replication: ages in place of timestamps"},
			aliasOption{"controller-id", refusedOption, managedVoters},
			aliasOption{"controller-directory-id", refusedOption, managedVoters},
			bootstrapController,
		),
		examples: []string{
			"kctl kafka-metadata-quorum --bootstrap-server localhost:9092 describe --status",
			"kctl kafka-metadata-quorum --bootstrap-server localhost:9092 describe --replication",
		},
		run: func(a *aliasCall) error {
			return a.dispatch(subcommands{"describe": a.describeQuorum, "add-controller": votersAreManaged, "remove-controller": votersAreManaged})
		},
	}
}

const managedVoters = "Karst chooses its voters among the brokers; start or decommission a broker instead"

func votersAreManaged(context.Context, *link) error { return says(managedVoters) }

type quorumReplica = kmsg.DescribeQuorumResponseTopicPartitionReplicaState

// describedQuorum is the answer to DescribeQuorum.
type describedQuorum struct {
	kmsg.DescribeQuorumResponseTopicPartition
	leader quorumReplica
	nodes  []kmsg.DescribeQuorumResponseNode
}

func (l *link) describedQuorum(ctx context.Context) (*describedQuorum, error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}}}
	resp, err := req.RequestWith(ctx, l.cl)
	if err == nil {
		err = kafkaError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kafkaError(p.ErrorCode, p.ErrorMessage); err != nil {
				return nil, err
			}
			if i := slices.IndexFunc(p.CurrentVoters, func(r quorumReplica) bool { return r.ReplicaID == p.LeaderID }); i >= 0 {
				return &describedQuorum{p, p.CurrentVoters[i], resp.Nodes}, nil
			}
		}
	}
	return nil, says("the metadata quorum has no leader")
}

func (a *aliasCall) describeQuorum(ctx context.Context, l *link) error {
	view, err := a.only("status", "replication")
	if err != nil {
		return err
	}
	q, err := l.describedQuorum(ctx)
	if err != nil {
		return err
	}
	if view == "replication" {
		a.quorumReplication(q)
		return nil
	}
	cluster, err := l.describeCluster(ctx, false)
	if err == nil {
		a.quorumStatus(cluster.ClusterID, q)
	}
	return err
}

func (a *aliasCall) quorumStatus(clusterID string, q *describedQuorum) {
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
	line("CurrentVoters", q.list(q.CurrentVoters))
	line("CurrentObservers", q.list(q.Observers))
}

// list writes replicas as JSON, with the spaces that Kafka's tool has.
func (q *describedQuorum) list(replicas []quorumReplica) string {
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

func (a *aliasCall) quorumReplication(q *describedQuorum) {
	when := func(ms int64) any {
		if ms >= 0 && a.has("human-readable") {
			return fmt.Sprintf("%d ms ago", max(a.s.now().UnixMilli()-ms, 0))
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
	a.padded(rows, "\t")
}
