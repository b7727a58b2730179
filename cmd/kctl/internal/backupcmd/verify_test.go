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
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// expiringBackups is a fake backup reader that lists the backups a, b and c. Those named in the
// slice have expired by the time they are verified.
type expiringBackups []string

func (expiringBackups) List(context.Context) ([]kctlmsg.Backup, error) {
	return []kctlmsg.Backup{{Name: "a"}, {Name: "b"}, {Name: "c"}}, nil
}

func (e expiringBackups) VerifyStep(_ context.Context, q kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error) {
	if slices.Contains(e, q.Backup) {
		return kctlmsg.VerifyBackupResponse{}, &operr.Error{Kind: operr.KindNotFound, Text: "no such backup"}
	}
	return kctlmsg.VerifyBackupResponse{Backup: kctlmsg.Backup{Name: q.Backup}}, nil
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
