package clustercmd

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/brokerops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func clusterRaftCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[kctlmsg.RaftServer]{
		{
			Key: "id", Head: "SERVER", Doc: "server ID, consisting of the broker ID and the directory ID",
			Value: func(r kctlmsg.RaftServer) any { return r.ID },
		},
		{Key: "broker", Right: true, Doc: "node ID", Value: func(r kctlmsg.RaftServer) any { return r.Broker }},
		{Key: "address", Doc: "address of the broker's cluster port", Value: func(r kctlmsg.RaftServer) any { return r.Addr }},
		{Key: "role", Doc: "role in the quorum: leader, voter or nonvoter", Value: func(r kctlmsg.RaftServer) any {
			switch {
			case r.Leader:
				return "leader"
			case r.Voter:
				return "voter"
			}
			return "nonvoter"
		}},
		{
			Key: "match_index", Head: "MATCH", Right: true, Doc: "metadata log index up to which the server is " +
				"known to have applied all changes; -1 if unknown",
			Value: func(r kctlmsg.RaftServer) any { return r.Match },
		},
		{
			Key: "lag", Right: true, Doc: "number of metadata log entries by which the server is behind; -1 if unknown",
			Value: func(r kctlmsg.RaftServer) any { return r.Lag },
		},
		{
			Key: "last_contact_ms", Head: "LAST CONTACT", Right: true, Doc: "time since the leader's last contact " +
				"with the server; -1 if unknown",
			Value: func(r kctlmsg.RaftServer) any { return r.ContactMs }, Text: func(r kctlmsg.RaftServer) string {
				if r.ContactMs < 0 {
					return "-"
				}
				return humanize.Duration(time.Duration(r.ContactMs) * time.Millisecond)
			},
		},
	}
	return &cli.Command{
		Name:  "raft",
		Usage: "inspect and manage the metadata (Raft) quorum",
		Subcommands: []*cli.Command{
			cmdline.KindReadOnly.Command(&cli.Command{
				Name:        "list",
				Usage:       "list the members of the metadata quorum",
				Description: cmdline.BuildDescription("", "kctl cluster raft list", "kctl cluster raft list -o json"),
				Flags:       cmdline.JoinFlags(output.Flags(), admin.ConnectionFlags()),
				Action: output.PrintListAction(s, cols, func(s *ui.Session, c *cli.Context) ([]kctlmsg.RaftServer, error) {
					sn, err := snapshotOnce(s, c)
					return sn.Servers, err
				}),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name:        "transfer",
				Usage:       "transfer the controller role to another voter",
				Description: cmdline.BuildDescription("", "kctl cluster raft transfer", "kctl cluster raft transfer --timeout 5s"),
				Flags:       cmdline.JoinFlags(output.Flags(), admin.ConnectionFlags()),
				Action:      output.PrintMessagesAction(s, transferColumns(), raftTransfer),
			}),
		},
	}
}

// transfer is the result of `kctl cluster raft transfer`.
type transfer struct {
	health.Cluster
	status string
}

func transferColumns() []output.Column[transfer] {
	return []output.Column[transfer]{
		{
			Key: "controller", Doc: "ID of the current controller",
			Value: func(t transfer) any { return t.Controller },
		},
		{Key: "term", Doc: "Raft term in which the controller was elected", Value: func(t transfer) any { return t.Term }},
		{Key: "status", Doc: "done; planned with --dry-run", Value: func(t transfer) any { return t.status }},
	}
}

func raftTransfer(s *ui.Session, c *cli.Context) (*transfer, error) {
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	sn, err := awaitController(ctx, l, admin.CollectClusterStatus)
	if err != nil {
		return nil, err
	}
	if len(sn.Voters()) < 2 {
		return nil, &exit.Error{Status: exit.PreconditionFailed, Text: "no other voter can become the controller"}
	}
	status, err := l.Run(c, ops.Change{Confirm: l.WaitForMetadata, Apply: func(ctx context.Context) (err error) {
		sn, err = transferController(ctx, l, sn)
		return err
	}})
	switch {
	case err != nil:
		return nil, err
	case status == ops.ChangePlanned:
		fmt.Fprintf(s.Out, "would transfer the controller role from broker %d to another voter\n", sn.Controller)
	default:
		fmt.Fprintf(s.Out, "controller %d (term %d)\n", sn.Controller, sn.Term)
	}
	return &transfer{sn, status}, nil
}

// transferController makes the controller hand its leadership to another broker, and returns the
// cluster's state once the election has ended.
func transferController(ctx context.Context, l *admin.Client, before health.Cluster) (health.Cluster, error) {
	b, closeIt, err := dialBroker(l, before, before.Controller)
	if err != nil {
		return before, err
	}
	defer closeIt()
	a, err := kctlmsg.TransferRaftLeadership.Call(ctx, b, kctlmsg.EmptyRequest{})
	if err = brokerops.ResponseError(err, a.Failure); err != nil {
		return before, err
	}
	for {
		sn, err := admin.CollectClusterStatus(ctx, l)
		if err != nil || sn.Controller >= 0 && sn.Term > before.Term {
			return sn, err
		}
		if !timeutil.Sleep(ctx.Done(), 50*time.Millisecond) {
			return sn, noController()
		}
	}
}
