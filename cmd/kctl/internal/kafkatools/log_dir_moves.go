package kafkatools

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// startDirMoves starts moves between log directories. It retries for replicas that a reassignment
// has not yet created on their broker.
func startDirMoves(ctx context.Context, a *toolCall, l *admin.Client, to map[partitionops.PartitionReplica]string) error {
	millis, err := a.int("timeout", 10_000)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, units.MillisToDuration(millis))
	defer cancel()
	for {
		for _, r := range sortedReplicas(to) {
			switch err := partitionops.StartDirMove(ctx, l.OpsClient(), r, to[r]); {
			case err == nil:
				a.print("Successfully started moving log directory to %s for replica %s-%d with broker %d ", to[r], r.Topic, r.Partition, r.Broker)
				delete(to, r)
			case ctx.Err() == nil && !errors.Is(err, kerr.ReplicaNotAvailable):
				return toolError("Failed to alter dir for %s: %s", r, err)
			}
		}
		if len(to) == 0 {
			return nil
		}
		if !timeutil.Sleep(ctx.Done(), 100*time.Millisecond) {
			return toolError("Timed out before log directory move%s could be started for: %s", pluralSuffix(len(to)),
				joinReplicas(to))
		}
	}
}

// verifyDirMoves prints the progress of moves between log directories and reports whether all have
// finished.
func verifyDirMoves(ctx context.Context, a *toolCall, l *admin.Client,
	wanted map[partitionops.PartitionReplica]string,
) (ended bool) {
	if len(wanted) == 0 {
		return true
	}
	have := partitionops.ReplicaDirs(ctx, l.OpsClient())
	ended = true
	for _, r := range sortedReplicas(wanted) {
		switch dir, to := have[r], l.OpsClient().ReportedLogDirPath(ctx, r.Broker, wanted[r]); {
		case dir.Now == "":
			a.print("Partition %s-%d cannot be found in any live log directory on broker %d.", r.Topic, r.Partition, r.Broker)
		case dir.Next == to:
			ended = false
			a.print("Reassignment of replica %s is still in progress.", r)
		case dir.Next != "":
			ended = false
			a.print("Partition %s-%d on broker %d is being moved to log dir %s instead of %s.", r.Topic, r.Partition, r.Broker, dir.Next, wanted[r])
		case dir.Now != to:
			a.print("Partition %s-%d on broker %d is not being moved from log dir %s to %s.", r.Topic, r.Partition, r.Broker, dir.Now, wanted[r])
		default:
			a.print("Reassignment of replica %s completed successfully.", r)
		}
	}
	return ended
}

// cancelDirs cancels moves between log directories by requesting each replica's current directory.
func cancelDirs(ctx context.Context, a *toolCall, l *admin.Client, wanted map[partitionops.PartitionReplica]string) error {
	back := map[partitionops.PartitionReplica]string{}
	if len(wanted) > 0 {
		have := partitionops.ReplicaDirs(ctx, l.OpsClient())
		for r := range wanted {
			if have[r].Next != "" && have[r].Now != "" {
				back[r] = have[r].Now
			}
		}
	}
	if len(back) == 0 {
		a.print("None of the specified partition moves are active.")
		return nil
	}
	return startDirMoves(ctx, a, l, back)
}

func sortedReplicas(m map[partitionops.PartitionReplica]string) []partitionops.PartitionReplica {
	return slices.SortedFunc(maps.Keys(m), func(a, b partitionops.PartitionReplica) int {
		return cmp.Or(a.Compare(b.TopicPartition), cmp.Compare(a.Broker, b.Broker))
	})
}

func joinReplicas(m map[partitionops.PartitionReplica]string) string {
	var names []string
	for _, r := range sortedReplicas(m) {
		names = append(names, r.String())
	}
	return strings.Join(names, ",")
}
