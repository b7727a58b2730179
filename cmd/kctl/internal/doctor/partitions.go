package doctor

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
)

// partitionsWhere counts the partitions of each topic for which bad holds, and makes a finding of each topic.
func (x *examination) partitionsWhere(bad func(*kmsg.MetadataResponseTopic, *kmsg.MetadataResponseTopicPartition) bool,
	make func(topic string, partitions []int32) finding,
) (out []finding) {
	for _, t := range x.topics {
		var ids []int32
		for _, p := range t.Partitions {
			if bad(&t, &p) {
				ids = append(ids, p.Partition)
			}
		}
		if len(ids) > 0 {
			slices.Sort(ids)
			f := make(*t.Topic, ids)
			f.subject = fmt.Sprintf("%s (%d of %d partitions)", *t.Topic, len(ids), len(t.Partitions))
			out = append(out, f)
		}
	}
	return out
}

func some(ids []int32) string {
	if len(ids) > 10 {
		return output.JoinInts(ids[:10]) + ",..."
	}
	return output.JoinInts(ids)
}

func checkLeaderless(x *examination) []finding {
	return x.partitionsWhere(func(_ *kmsg.MetadataResponseTopic, p *kmsg.MetadataResponseTopicPartition) bool { return p.Leader < 0 },
		func(topic string, ids []int32) finding {
			evidence := "nobody leads " + some(ids)
			if absent := x.awaited(topic); len(absent) > 0 {
				evidence += "; the election waits for broker " + output.JoinInts(absent)
			}
			return finding{
				severity: "critical", evidence: evidence,
				fix: "start the brokers that hold them (`kctl partition list " + topic + "`); if they are lost, `kctl partition elect --unclean " +
					topic + "`",
			}
		})
}

func checkMinISR(x *examination) []finding {
	return x.partitionsWhere(func(t *kmsg.MetadataResponseTopic, p *kmsg.MetadataResponseTopicPartition) bool {
		return p.Leader >= 0 && len(p.ISR) < x.minISR(*t.Topic)
	}, func(topic string, ids []int32) finding {
		return finding{
			severity: "critical", evidence: fmt.Sprintf("fewer than min.insync.replicas=%d in sync: %s", x.minISR(topic), some(ids)),
			fix: "bring brokers back; `kctl partition list " + topic + "` shows who is missing",
		}
	})
}

func (x *examination) own(t *kmsg.MetadataResponseTopic) bool { return !t.IsInternal }

func checkSingleReplica(x *examination) []finding {
	if len(x.brokers) < 2 {
		return nil
	}
	return x.partitionsWhere(func(t *kmsg.MetadataResponseTopic, p *kmsg.MetadataResponseTopicPartition) bool {
		return len(p.Replicas) == 1
	}, func(topic string, _ []int32) finding {
		return finding{
			severity: "warning", evidence: fmt.Sprintf("one replica on %d brokers", len(x.brokers)),
			fix: fmt.Sprintf("kctl partition reassign %s -r %d --yes", topic, min(3, len(x.brokers))),
		}
	})
}

// checkTooFewBrokers counts dead brokers too, where they are known: they need a start, not fewer replicas.
func checkTooFewBrokers(x *examination) []finding {
	brokers := max(len(x.brokers), len(x.cluster.Brokers))
	return x.partitionsWhere(func(_ *kmsg.MetadataResponseTopic, p *kmsg.MetadataResponseTopicPartition) bool {
		return len(p.Replicas) > brokers
	}, func(topic string, _ []int32) finding {
		return finding{
			severity: "warning", evidence: fmt.Sprintf("more replicas than the %d brokers of the cluster", brokers),
			fix: fmt.Sprintf("start or add brokers; `kctl partition reassign %s -r %d` previews keeping fewer copies", topic, brokers),
		}
	})
}

func checkNoSlack(x *examination) []finding {
	return x.partitionsWhere(func(t *kmsg.MetadataResponseTopic, p *kmsg.MetadataResponseTopicPartition) bool {
		return len(p.Replicas) > 1 && x.minISR(*t.Topic) >= len(p.Replicas)
	}, func(topic string, _ []int32) finding {
		return finding{
			severity: "warning",
			evidence: fmt.Sprintf("min.insync.replicas=%d is the number of replicas: losing one broker stops acks=all", x.minISR(topic)),
			fix:      fmt.Sprintf("kctl config set topic %s min.insync.replicas=%d", topic, max(1, x.minISR(topic)-1)),
		}
	})
}

func checkUnclean(x *examination) []finding {
	return x.partitionsWhere(func(t *kmsg.MetadataResponseTopic, p *kmsg.MetadataResponseTopicPartition) bool {
		return x.own(t) && x.configs[*t.Topic]["unclean.leader.election.enable"] == "true"
	}, func(topic string, _ []int32) finding {
		return finding{
			severity: "warning", evidence: "unclean.leader.election.enable=true: a replica that lacks acknowledged records may lead",
			fix: "kctl config set topic " + topic + " unclean.leader.election.enable=false",
		}
	})
}
