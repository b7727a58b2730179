package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/batch"
)

// errTiered is the problem of a log whose older records are in the object store.
var errTiered = errors.New("its older records are only in the object store")

// chooseLogs finds a verified log for each partition. Unless the request is partial, it fails if any
// partition would be incomplete.
func (u *undelete) chooseLogs(ctx context.Context) error {
	problems := make([]error, len(u.logs))
	tasks.RunParallel(maxIngesters, len(u.logs), func(i int) { u.logs[i], problems[i] = u.chooseLog(ctx, int32(i)) })
	var lines []string
	for i, problem := range problems {
		if problem != nil {
			lines = append(lines, fmt.Sprintf("partition %d: %v", i, problem))
		}
	}
	if len(lines) == 0 || ctx.Err() != nil {
		return ctx.Err()
	}
	if len(lines) > maxProblems {
		lines = append(lines[:maxProblems], fmt.Sprintf("and %d more", len(lines)-maxProblems))
	}
	if u.in.Request.Partial {
		for _, line := range lines {
			u.notef("Records may be missing in %s.", line)
		}
		return nil
	}
	advice := "Add --partial to restore what is left"
	if slices.ContainsFunc(problems, func(err error) bool { return errors.Is(err, errTiered) }) {
		advice = fmt.Sprintf("Use `kctl backup restore --topic %s --partial` to restore the topic from the object "+
			"store, or add --partial to restore only the records that were on the brokers' disks",
			humanize.ShellQuote(u.topic.Name))
	} else if err := u.unresponsive.Err(); err != nil {
		advice = fmt.Sprintf("More logs may be available later (%v). %s", err, advice)
	}
	return archive.Rejectedf("topic %s cannot be restored completely, so nothing was changed:\n  %s\n%s",
		u.topic.Name, strings.Join(lines, "\n  "), advice)
}

// chooseLog returns the first complete log of a partition. If there is none, it returns the reason,
// and the longest log that can be read.
func (u *undelete) chooseLog(ctx context.Context, partition int32) (best metadata.UndeletedLog, problem error) {
	copies, id := u.topic.Logs[partition], metadata.PartitionID{Topic: u.topic.ID, Partition: partition}
	var start int64
	for _, c := range copies {
		start = max(start, c.Start) // a follower may not have learnt of the last trim
	}
	best = metadata.UndeletedLog{Broker: metadata.NoBroker, Start: start, End: start}
	for _, c := range copies {
		if !c.HasAllCommittedRecords() && !u.in.Request.Partial {
			return best, cmp.Or(problem, outOfSync(c))
		}
		l, localStart, err := u.o.Retained.Verify(ctx, c.Broker, id)
		l.Start = max(l.Start, start)
		switch {
		case err != nil:
		case localStart > l.Start:
			l.Start, err = localStart, errTiered
		case l.End < c.End:
			err = fmt.Errorf("the log on broker %d ends at offset %d instead of %d", c.Broker, l.End, c.End)
		case !c.HasAllCommittedRecords():
			err = outOfSync(c)
		default:
			l.End = max(l.End, l.Start)
			return l, nil
		}
		problem = cmp.Or(problem, err)
		if l.End > best.End {
			best = l
		}
	}
	return best, cmp.Or(problem, errors.New("no broker has its log"))
}

func outOfSync(c retained.PartitionLog) error {
	return fmt.Errorf("the replica on broker %d was not in sync at the deletion", c.Broker)
}

// nextOffset returns the offset after some batches, or -1 if there are none.
func nextOffset(batches []byte) int64 {
	next := int64(-1)
	for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
		next = b.NextOffset()
	}
	return next
}
