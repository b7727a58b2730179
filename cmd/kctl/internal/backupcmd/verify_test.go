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

// expiringBackups lists three points, of which these are gone when they are read.
type expiringBackups []string

func (expiringBackups) List(context.Context) ([]private.Backup, error) {
	return []private.Backup{{Name: "a"}, {Name: "b"}, {Name: "c"}}, nil
}

func (e expiringBackups) VerifyStep(_ context.Context, q private.VerifyBackupRequest) (private.VerifyBackupResponse, error) {
	if slices.Contains(e, q.Backup) {
		return private.VerifyBackupResponse{}, &fault.Error{Kind: fault.NotFound, Text: "no such backup"}
	}
	return private.VerifyBackupResponse{Backup: private.Backup{Name: q.Backup}}, nil
}

func TestVerifyAllSkipsExpiredBackupsUnlessAllExpired(t *testing.T) {
	flags := flag.NewFlagSet("verify", flag.ContinueOnError)
	flags.Bool("all", true, "")
	s := &ui.Session{Stderr: io.Discard, Now: time.Now}
	for _, gone := range []expiringBackups{{"a"}, {"a", "c"}, {"a", "b", "c"}} {
		rows, err := verify(s, cli.NewContext(nil, flags, nil), gone)
		if len(rows) != 3-len(gone) || (err != nil) != (len(rows) == 0) {
			t.Errorf("without %v: %v, %v", gone, rows, err)
		}
	}
}
