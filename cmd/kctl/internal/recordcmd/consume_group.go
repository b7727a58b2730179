package recordcmd

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
)

// checkGroup rejects the flags that cannot be used with --group.
func (q *consumeOptions) checkGroup(c *cli.Context) error {
	for _, f := range []string{"end", "tail", "partitions"} {
		if c.IsSet(f) {
			return exit.Usagef("--%s and --group cannot be used together: the group determines the start offsets and "+
				"the assignment", f)
		}
	}
	if q.regex != "" {
		return exit.Usagef("--regex cannot be used with --group; specify topic names instead")
	}
	if q.start != nil && q.start.Kind != ops.PositionAtStart && q.start.Kind != ops.PositionAtEnd {
		return exit.Usagef("with --group, -s must be start or end, and applies only to partitions without a " +
			"committed offset; use `kctl group reset` to change a group's offsets")
	}
	switch c.String("commit") {
	case "", recordio.CommitEveryBatch, recordio.CommitAtEnd, recordio.CommitNever:
	default:
		return exit.Usagef("--commit %s: expected every, end or none", c.String("commit"))
	}
	return nil
}

func consumeGroup(s *ui.Session, c *cli.Context, q consumeOptions) error {
	l, err := admin.Connect(s, c, admin.WithProfileNotice)
	if err != nil {
		return err
	}
	defer l.Close()
	if q.isolation, err = recordio.IsolationLevel(c, l.Props, kgo.ReadCommitted()); err != nil {
		return err
	}
	out, err := newRecordOutput(l, c, q)
	if err != nil {
		return err
	}
	defer out.warnOfMissedRecords()
	member := recordio.Subscription{
		// The default reset skips records if the committed offset is beyond the end of the log.
		Options: []kgo.Opt{kgo.ConsumeTopics(q.topics...), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())},
		Group:   q.group, Commit: c.String("commit"), Start: kgo.NewOffset().AtStart(), Isolation: q.isolation,
	}
	if q.start != nil && q.start.Kind == ops.PositionAtEnd {
		member.Start = kgo.NewOffset().AtEnd()
	}
	if member.Until, err = q.groupEnds(c, l); err != nil {
		return err
	}
	return member.Read(c.Context, l, out.handleRecord)
}

// groupEnds returns the partitions with their current end offsets, at which the group member stops.
// It returns nil if the member is to wait for new records.
func (q *consumeOptions) groupEnds(c *cli.Context, l *admin.Client) ([]ops.LogRange, error) {
	ctx, cancel := l.WithTimeout(c)
	defer cancel()
	if !q.follow {
		logs, _, err := q.readableLogs(ctx, l, q.topics)
		return logs, err
	}
	if q.isolation == kgo.ReadCommitted() {
		// This call only prints a note about open transactions, so a missing topic or leader must
		// not delay the member.
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _, _ = q.readableLogs(ctx, l, q.topics)
	}
	return nil, nil
}
