package partitionops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// DirMove is the move of a replica to another log directory of its broker.
type DirMove struct {
	PartitionReplica
	To      string
	Bytes   int64
	Running bool // the move began before the plan was made
}

// DescribeDirMoves describes how much data the moves copy.
func DescribeDirMoves(moves []DirMove) string {
	var bytes int64
	for _, m := range moves {
		bytes += m.Bytes
	}
	return fmt.Sprintf("%s (%s) to move to another disk on the same broker", humanize.Count(len(moves), "replica"),
		humanize.Size(bytes))
}

// planDirMoves balances the disks of a broker by moving the replicas that stay on it. While such
// moves are running on the broker it returns only those, because the free space does not reflect
// their outcome yet.
func planDirMoves(ctx context.Context, c ops.Client, id int32, described *kmsg.DescribeLogDirsResponse,
	moves []PartitionReassignment,
) (out []DirMove) {
	leaves := map[ops.TopicPartition]bool{}
	for _, m := range moves {
		leaves[m.TopicPartition] = !slices.Contains(m.To, id)
	}
	var logs []placement.ReplicaLog
	sizes := map[ops.TopicPartition]int64{}
	for _, d := range described.Dirs {
		for _, t := range d.Topics {
			for _, p := range t.Partitions {
				switch tp := (ops.TopicPartition{Topic: t.Topic, Partition: p.Partition}); {
				case leaves[tp]:
				case p.IsFuture:
					out = append(out, DirMove{PartitionReplica: PartitionReplica{tp, id}, To: d.Dir, Running: true})
				default:
					sizes[tp] = p.Size
					logs = append(logs, placement.ReplicaLog{Topic: t.Topic, Index: p.Partition, Dir: d.Dir, Bytes: p.Size})
				}
			}
		}
	}
	if len(out) == 0 {
		var cordoned []string
		for _, d := range described.Dirs {
			if d.IsCordoned {
				cordoned = append(cordoned, d.Dir)
			}
		}
		for _, l := range placement.SpreadOverDisks(c.LogDirs(ctx, id, described), cordoned, logs) {
			tp := ops.TopicPartition{Topic: l.Topic, Partition: l.Index}
			out = append(out, DirMove{PartitionReplica: PartitionReplica{tp, id}, To: l.Dir})
		}
	}
	for i, m := range out {
		out[i].Bytes = sizes[m.TopicPartition]
	}
	return out
}

// start starts all reassignments and directory moves of the plan. The throttle applies only to the
// reassignments.
func (p ReassignmentPlan) start(ctx context.Context, c ops.Client, throttle int64) (err error) {
	if len(p.Reassignments) > 0 {
		err = StartThrottledReassignments(ctx, c, p.Reassignments, throttle)
	}
	for _, m := range p.DirMoves {
		if err == nil && !m.Running { // a second request would restart the move
			err = operr.Wrap(m.String(), StartDirMove(ctx, c, m.PartitionReplica, m.To))
		}
	}
	return err
}

// WaitForDirMoves waits until each replica is in its new directory. A broker abandons a move after
// an error or a restart.
func WaitForDirMoves(ctx context.Context, c ops.Client, moves []DirMove) error {
	stopped := map[PartitionReplica]bool{} // one poll is inconclusive: directories are described one by one
	for left := slices.Clone(moves); len(left) > 0; {
		if !timeutil.Sleep(ctx.Done(), time.Second/2) {
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			return &operr.Error{
				Kind: operr.KindTimeout, Text: fmt.Sprintf("timed out with %s; the moves continue in the background",
					DescribeDirMoves(left)),
				Advice: "to wait longer, run `kctl partition rebalance --yes --wait --timeout 1h`",
			}
		}
		dirs := ReplicaDirs(ctx, c)
		left = slices.DeleteFunc(left, func(m DirMove) bool { return dirs[m.PartitionReplica].Now == m.To })
		for _, m := range left {
			at := dirs[m.PartitionReplica]
			stays := at.Now != "" && at.Next != m.To
			if stays && stopped[m.PartitionReplica] {
				return &operr.Error{
					Kind: operr.KindConflict, Text: fmt.Sprintf("the move of %s to %s was abandoned", m.PartitionReplica, m.To),
					Advice: "run `kctl doctor` to check for failures, then run the command again to create a new plan",
				}
			}
			stopped[m.PartitionReplica] = stays
		}
	}
	return nil
}

// ReplicaDir is a replica's current log directory and, during a move, its future one.
type ReplicaDir struct{ Now, Next string }

// ReplicaDirs finds the directories of the replicas on the brokers that respond.
func ReplicaDirs(ctx context.Context, c ops.Client) map[PartitionReplica]ReplicaDir {
	out := map[PartitionReplica]ReplicaDir{}
	all, _ := c.Admin.DescribeAllLogDirs(ctx, nil)
	all.Each(func(d kadm.DescribedLogDir) {
		d.Topics.Each(func(p kadm.DescribedLogDirPartition) {
			place := PartitionReplica{
				Topic: p.Topic, Partition: p.Partition, Broker: d.Broker,
			}
			dir := out[place]
			if p.IsFuture {
				dir.Next = d.Dir
			} else {
				dir.Now = d.Dir
			}
			out[place] = dir
		})
	})
	return out
}

// StartDirMove asks one broker to move one replica to another of its log directories.
func StartDirMove(ctx context.Context, c ops.Client, r PartitionReplica, dir string) error {
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{
		Dir:    dir,
		Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: r.Topic, Partitions: []int32{r.Partition}}},
	}}
	resp, err := c.Kafka.Broker(int(r.Broker)).RetriableRequest(ctx, req)
	if err != nil {
		return err
	}
	for _, t := range resp.(*kmsg.AlterReplicaLogDirsResponse).Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); errors.Is(err, kerr.InvalidReplicaAssignment) {
				return fmt.Errorf("%s is cordoned: %w", dir, err)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}
