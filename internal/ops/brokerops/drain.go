package brokerops

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Drain moves the leaderships off a broker, or with Undo lets it lead again.
type Drain struct {
	Broker  int32
	Undo    bool
	Leaders int // partitions that the broker still leads after the change
}

// Change returns the drain as a change that is sent to the broker b.
func (d *Drain) Change(c ops.Client, b kmsg.Requestor) ops.Change {
	running := func() bool { return d.Leaders > 0 && !d.Undo }
	ch := ops.ChangeWithDryRun(func(ctx context.Context, dry bool) error {
		a, err := kctlmsg.DrainBroker.Call(ctx, b, kctlmsg.DrainRequest{Broker: d.Broker, Undo: d.Undo, DryRun: dry})
		d.Leaders = a.Leaders
		if err = ResponseError(err, a.Failure); err == nil && running() {
			for _, obstacle := range DrainBlockers(ctx, c, d.Broker) {
				c.Warn("%s", obstacle)
			}
		}
		return err
	}, func(ctx context.Context) error {
		for running() {
			if !timeutil.Sleep(ctx.Done(), 100*time.Millisecond) {
				return d.stillLeadsError()
			}
			a, err := continueDrain(ctx, b, d.Broker)
			if err != nil {
				return err
			}
			d.Leaders = a.Leaders
		}
		return c.WaitForMetadata(ctx)
	})
	ch.Running = running
	return ch
}

// DrainBlockers describes what a drain is waiting for: the partitions that the broker leads, and
// that have no other in-sync replica to take over. It covers the topics that the user may describe.
func DrainBlockers(ctx context.Context, c ops.Client, id int32) []string {
	topics, err := c.Topics(ctx, nil, true)
	if err != nil {
		return []string{"cannot determine what the drain is waiting for: " + operr.Text(err)}
	}
	return drainObstacles(partitionops.RowsFromMetadata(topics), id)
}

func drainObstacles(rows []partitionops.PartitionRow, id int32) (lines []string) {
	var single, lagging []partitionops.PartitionRow
	for _, r := range rows {
		switch {
		case r.Leader != id || len(r.ISR) > 1:
		case len(r.Replicas) == 1:
			single = append(single, r)
		default:
			lagging = append(lagging, r)
		}
	}
	if len(single) > 0 {
		lines = append(lines, fmt.Sprintf("the drain cannot finish while broker %d has the only replica of %s; to add "+
			"replicas, run %s", id, partitionsText(single),
			humanize.Command("`kctl partition reassign %s -r 2 --yes`", exampleOf(single).Topic)))
	}
	if len(lagging) > 0 {
		lines = append(lines, fmt.Sprintf("the drain of broker %d cannot finish until another replica of %s has caught up",
			id, partitionsText(lagging)))
	}
	return lines
}

func exampleOf(rows []partitionops.PartitionRow) partitionops.PartitionRow {
	return health.PickExampleForMessage(rows, func(r partitionops.PartitionRow) string { return r.Topic })
}

// partitionsText names one of some partitions, and counts the others.
func partitionsText(rows []partitionops.PartitionRow) string {
	if len(rows) == 1 {
		return rows[0].String()
	}
	return exampleOf(rows).String() + " and " + humanize.Count(len(rows)-1, "other partition")
}

func (d *Drain) stillLeadsError() error {
	return &operr.Error{
		Kind: operr.KindTimeout,
		Text: fmt.Sprintf("broker %d still leads %s that no other broker can lead", d.Broker,
			humanize.Count(d.Leaders, "partition")),
		Advice: fmt.Sprintf("`kctl partition list` shows the partitions; the broker remains in the draining state "+
			"until you run `kctl broker drain %d --undo`",
			d.Broker),
	}
}

// continueDrain continues a drain unless it has been undone.
func continueDrain(ctx context.Context, b kmsg.Requestor, id int32) (a kctlmsg.ChangeResponse, err error) {
	a, err = kctlmsg.DrainBroker.Call(ctx, b, kctlmsg.DrainRequest{Broker: id, ContinueOnly: true})
	if a.Cancelled {
		return a, &operr.Error{
			Kind: operr.KindConflict,
			Text: fmt.Sprintf("broker %d is no longer draining: the drain was undone, or the broker restarted", id),
		}
	}
	return a, ResponseError(err, a.Failure)
}
