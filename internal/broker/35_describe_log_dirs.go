package broker

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/files"
)

// DescribeLogDirs, key 35, versions 0-5 (KIP-113): lists the logs in each directory. Null topics
// mean all. Partitions without a replica on this broker are omitted.
// v3 top-level error code
// v4 size and free bytes of the volume (KIP-827)
// v5 whether a directory is cordoned (KIP-1066)

// LogDirs gives access to the log directories. storage.Dirs implements it.
type LogDirs interface {
	Describe() []storage.DirInfo
	MoveLog(tp files.TopicPartition, path string) error
}

type logDirsAPI struct {
	dirs  LogDirs
	authz *Authorizer
	set   *replica.Set
}

func (h *logDirsAPI) apis() []protocol.API {
	return []protocol.API{protocol.NewAPI(0, 2, h.alterReplicaLogDirs), protocol.NewAPI(0, 5, h.describeLogDirs)}
}

func (h *logDirsAPI) describeLogDirs(c *protocol.Call, r *kmsg.DescribeLogDirsRequest) {
	wanted := wantedPartitions(r)
	resp := kmsg.NewPtrDescribeLogDirsResponse()
	if err := h.authz.checkCluster(c, acl.Describe); err != nil {
		resp.ErrorCode = responseCode(c, err)
		c.Reply(resp)
		return
	}
	for _, d := range h.dirs.Describe() {
		out := kmsg.NewDescribeLogDirsResponseDir()
		out.Dir, out.IsCordoned = storage.AbsolutePath(d.Path), d.Cordoned
		if d.Err != nil {
			out.ErrorCode = codeStorage
		} else {
			out.TotalBytes, out.UsableBytes = d.Total, d.Usable
			out.Topics = dirTopics(d.Logs, wanted)
		}
		resp.Dirs = append(resp.Dirs, out)
	}
	c.Reply(resp)
}

// wantedPartitions returns the requested partitions, or nil for all.
func wantedPartitions(r *kmsg.DescribeLogDirsRequest) map[files.TopicPartition]struct{} {
	if r.Topics == nil {
		return nil
	}
	wanted := map[files.TopicPartition]struct{}{}
	for i := range r.Topics {
		for _, p := range r.Topics[i].Partitions {
			wanted[files.TopicPartition{Topic: r.Topics[i].Topic, Partition: p}] = struct{}{}
		}
	}
	return wanted
}

func dirTopics(logs []storage.LogInfo, wanted map[files.TopicPartition]struct{}) []kmsg.DescribeLogDirsResponseDirTopic {
	at := map[string]int{}
	var topics []kmsg.DescribeLogDirsResponseDirTopic
	for _, l := range logs {
		if _, ok := wanted[l.TopicPartition]; wanted != nil && !ok {
			continue
		}
		i, ok := at[l.Topic]
		if !ok {
			i = len(topics)
			at[l.Topic] = i
			t := kmsg.NewDescribeLogDirsResponseDirTopic()
			t.Topic = l.Topic
			topics = append(topics, t)
		}
		p := kmsg.NewDescribeLogDirsResponseDirTopicPartition()
		p.Partition, p.Size, p.IsFuture, p.OffsetLag = l.Partition, l.Size, l.Future, l.Lag
		topics[i].Partitions = append(topics[i].Partitions, p)
	}
	slices.SortFunc(topics, func(a, b kmsg.DescribeLogDirsResponseDirTopic) int {
		if a.Topic < b.Topic {
			return -1
		}
		return 1
	})
	return topics
}
