package backupcmd

import (
	"context"
	"flag"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/protocol/private"
)

// expiring lists three points, of which these are gone when they are read.
type expiring []string

func (expiring) List(context.Context) ([]private.Point, error) {
	return []private.Point{{Name: "a"}, {Name: "b"}, {Name: "c"}}, nil
}

func (e expiring) VerifyStep(_ context.Context, q private.VerifyRequest) (private.Verified, error) {
	if slices.Contains(e, q.Point) {
		return private.Verified{}, &fault.Error{Kind: fault.NotFound, Text: "no such backup"}
	}
	return private.Verified{Point: private.Point{Name: q.Point}}, nil
}

func TestVerifyAllPassesOverExpiredPointsButNotOverAll(t *testing.T) {
	flags := flag.NewFlagSet("verify", flag.ContinueOnError)
	flags.Bool("all", true, "")
	s := &ui.Session{Stderr: io.Discard, Now: time.Now}
	for _, gone := range []expiring{{"a"}, {"a", "c"}, {"a", "b", "c"}} {
		rows, err := verify(s, cli.NewContext(nil, flags, nil), gone)
		if len(rows) != 3-len(gone) || (err != nil) != (len(rows) == 0) {
			t.Errorf("without %v: %v, %v", gone, rows, err)
		}
	}
}
