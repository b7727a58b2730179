package recordio

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/retriable"
	"github.com/karstlog/karst/internal/util/startoffsets"
)

// IsolationLevel returns the level that --isolation or the client properties set, or else byDefault.
func IsolationLevel(c *cli.Context, p *admin.Properties, byDefault kgo.IsolationLevel) (kgo.IsolationLevel, error) {
	switch v := cmp.Or(c.String("isolation"), p.Values["isolation.level"]); v {
	case "":
		return byDefault, nil
	case "read_uncommitted":
		return kgo.ReadUncommitted(), nil
	case "read_committed":
		return kgo.ReadCommitted(), nil
	default:
		return kgo.IsolationLevel{}, exit.Usagef("--isolation %s: expected read_uncommitted or read_committed", v)
	}
}

// FatalPollError returns the first error of a poll that should end the consumer, and prints a
// warning for temporary errors. It ignores the end of the poll's context, which the caller must
// check.
func FatalPollError(s *ui.Session, fetches kgo.Fetches) (first error) {
	for _, e := range fetches.Errors() {
		switch {
		case retriable.IsPollError(e.Err) || retriable.IsMetadataError(e):
			s.Warn("%s; continuing", exit.ErrorText(e.Err))
		case first == nil && !errors.Is(e.Err, context.DeadlineExceeded) && !errors.Is(e.Err, context.Canceled):
			first = e.Err
			if e.Topic != "" { // a group error has no partition
				first = exit.Wrap(fmt.Sprintf("%s-%d", e.Topic, e.Partition), e.Err)
			}
		}
	}
	return first
}

func CommitStartOffsets(ctx context.Context, s *ui.Session, cl *kgo.Client, starts startoffsets.Offsets, unresolved error) {
	if err := errors.Join(unresolved, startoffsets.Commit(ctx, cl, starts)); err != nil {
		s.Warn("failed to commit the group's initial offsets: %s", exit.ErrorText(err))
	}
}

// ClampOffset limits the wanted offset to the range of the log, and notifies the user if it was out
// of range.
func ClampOffset(s *ui.Session, g ops.LogRange, wanted int64) int64 {
	from := min(max(wanted, g.Start), g.End)
	if from != wanted && wanted != 0 {
		s.Info("the requested offset is out of range for %s (start offset %d, end offset %d); reading from offset %d",
			g, g.Start, g.End, from)
	}
	return from
}
