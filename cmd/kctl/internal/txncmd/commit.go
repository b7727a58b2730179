package txncmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/txnops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func txnCommitCommand(s *ui.Session) *cli.Command {
	cols := txnResultColumns()
	cols[0].Doc = "the partition and start offset of the transaction"
	cols[1].Doc = "committed, planned (with --dry-run) or failed"
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:  "commit",
		Usage: "commit a hanging transaction in a partition",
		Description: cmdline.BuildDescription("Commits a hanging transaction in one partition. Use this command if the "+
			"commit was acknowledged to the producer, but the commit marker was lost. The command asks for "+
			"confirmation; use --yes in scripts.\n\n"+
			"Only transactions listed by `kctl txn find-hanging` can be committed. The request is rejected if the "+
			"coordinator has aborted the transaction.",
			"kctl txn commit --topic orders --partition 1 --start-offset 1000 --dry-run",
			"kctl txn commit --topic orders --partition 1 --start-offset 1000"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "topic", Usage: "`TOPIC`: topic of the hanging transaction"},
			&cli.IntFlag{Name: "partition", Value: -1, Usage: "`PARTITION`: partition of the hanging transaction"},
			&cli.Int64Flag{Name: "start-offset", Value: -1, Usage: "`OFFSET`: start offset of the hanging transaction"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, cols, txnCommit),
	})
}

func txnCommit(s *ui.Session, c *cli.Context) ([]txnResult, error) {
	if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
		return nil, err
	}
	if c.String("topic") == "" || c.Int("partition") < 0 || c.Int64("start-offset") < 0 {
		return nil, exit.Usagef("--topic, --partition and --start-offset are required; find them with `kctl txn find-hanging`")
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	return endInPartition(ctx, c, l, commitMarker)
}

// marker is the type of a transaction marker: commit or abort. Its value is the status word that
// the command prints.
type marker health.TxnOutcome

const (
	commitMarker = marker(health.TxnCommitted)
	abortMarker  = marker(health.TxnAborted)
)

// endInPartition writes a marker for the open transaction that the flags name.
func endInPartition(ctx context.Context, c *cli.Context, l *admin.Client, m marker) ([]txnResult, error) {
	topic, partition, start := c.String("topic"), int32(c.Int("partition")), c.Int64("start-offset")
	what := fmt.Sprintf("%s-%d at offset %d", topic, partition, start)
	all, err := txnops.DescribeProducers(ctx, l.OpsClient(), []string{topic}, []int{int(partition)})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(p txnops.Producer) bool { return p.CurrentTxnStartOffset == start })
	if i < 0 {
		return nil, &exit.Error{
			Status: exit.NotFound,
			Text:   fmt.Sprintf("no open transaction starts at offset %d in partition %s-%d", start, topic, partition),
			Advice: "list the open transactions with " + humanize.Command("`kctl txn producers %s`", topic),
		}
	}
	p := all[i]
	explanation, err := checkMarkerAllowed(ctx, l, p, m)
	if err != nil {
		return nil, err
	}
	status, err := l.Run(c, ops.Change{
		Losses: ops.KnownLosses(fmt.Sprintf("%s: the records of producer %d from this offset onward will be %s; %s",
			what, p.ProducerID, m, explanation)),
		ApprovalWord: topic,
		Apply:        func(ctx context.Context) error { return exit.Wrap(what, m.write(ctx, l, p)) },
	})
	return m.result(what, status), err
}

// result returns the output of a command, with "committed" or "aborted" in place of the status
// "done".
func (m marker) result(what, status string) []txnResult {
	if status == ops.ChangeDone {
		status = string(m)
	}
	return []txnResult{{what, status}}
}

func (m marker) write(ctx context.Context, l *admin.Client, p txnops.Producer) error {
	set := kadm.TopicsSet{}
	set.Add(p.Topic, p.Partition)
	written, err := l.Admin.WriteTxnMarkers(ctx, kadm.TxnMarkers{
		ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, CoordinatorEpoch: max(0, p.CoordinatorEpoch),
		Commit: m == commitMarker, Topics: set,
	})
	if err != nil {
		return err
	}
	err = operr.ErrMissingFromResponse
	written.EachPartition(func(r kadm.TxnMarkersPartitionResponse) { err = r.Err })
	return err
}

// checkMarkerAllowed rejects a marker that contradicts the coordinator's decision, and a commit of
// a transaction that the coordinator has yet to decide. It returns a description of what the
// coordinator knows about the transaction.
func checkMarkerAllowed(ctx context.Context, l *admin.Client, p txnops.Producer, m marker) (string, error) {
	hanging, err := txnops.FindHanging(ctx, l.OpsClient(), []string{p.Topic})
	i := slices.IndexFunc(hanging, func(h txnops.Producer) bool {
		return h.Partition == p.Partition && h.CurrentTxnStartOffset == p.CurrentTxnStartOffset
	})
	switch {
	case i < 0 && m == abortMarker:
		return "this transaction was not detected as hanging, so its producer may still be using it", nil
	case i < 0 && err != nil:
		return "", err
	case i < 0:
		return "", &exit.Error{
			Status: exit.PreconditionFailed, Text: "this transaction is not hanging; its coordinator will complete it",
			Advice: "check its state with `kctl txn list`",
		}
	}
	explanation, fix := health.ExplainHangingTxn(hanging[i].Hanging)
	known := marker(health.TxnOutcomeOf(hanging[i].Hanging))
	if known != m && (known == commitMarker || known == abortMarker) {
		return "", &exit.Error{Status: exit.PreconditionFailed, Text: explanation, Advice: fix}
	}
	return explanation, nil
}
