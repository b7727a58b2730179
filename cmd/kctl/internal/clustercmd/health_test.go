package clustercmd

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/health"
)

func TestHealthIsUnknownIfRecheckFails(t *testing.T) {
	v := healthResult{healthy: true}
	v.recheck(health.Cluster{}, context.DeadlineExceeded, 1)
	if v.healthy || !errors.Is(v.err, context.DeadlineExceeded) {
		t.Errorf("%+v", v)
	}
}

func TestHealthWaitReportsLastCompleteCheckOnTimeout(t *testing.T) {
	ctx, timeIsUp := context.WithCancel(t.Context())
	defer timeIsUp()
	first, second := &healthResult{}, &healthResult{findings: []health.Finding{{ID: "broker-down"}}}
	probes := 0
	got := untilHealthy(ctx, first, func() *healthResult {
		if probes++; probes == 1 {
			return second
		}
		timeIsUp()
		return &healthResult{err: ctx.Err()}
	})
	if got != second {
		t.Errorf("the verdict is %+v, want %+v", got, second)
	}
}

func TestHealthWaitDoesNotReportTimedOutChecksAsFindings(t *testing.T) {
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unresponsive.Close() }() // nothing was written
	tree := clitest.CommandTree(func(s *ui.Session) *cli.Command {
		command := clusterHealthCommand(s)
		command.Action = func(c *cli.Context) error {
			l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
			if err != nil {
				return err
			}
			defer closeClient()
			ctx, cancel := context.WithTimeout(ctx, 0)
			defer cancel()
			return printHealthy(s, findingsAfterWaiting(ctx, s, l, health.Cluster{}))
		}
		return command
	})
	_, stderr, status := tree.Run(t, nil, "health -b "+unresponsive.Addr().String())
	if status != 0 || strings.Contains(stderr, "need attention") || !strings.Contains(stderr, "did not finish") {
		t.Errorf("status %d: %s", status, stderr)
	}
}
