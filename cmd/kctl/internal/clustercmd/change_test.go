package clustercmd

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/protocol/private"
)

// TestDecommissionOutlastsLostAnswers gives no answer to each question once, the last one after it was carried out.
func TestDecommissionOutlastsLostAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		s := &ui.Session{Out: bufio.NewWriter(&out), Stderr: io.Discard, Getenv: func(string) string { return "" }, Now: time.Now}
		c := cli.NewContext(cli.NewApp(), nil, &cli.Context{Context: t.Context()})
		asked, removed := 0, 0
		ask := func(private.DecommissionRequest) (private.Progress, error) {
			asked++
			if asked%2 == 1 {
				return private.Progress{}, context.DeadlineExceeded
			}
			return private.Progress{Left: max(0, 4-asked)}, nil
		}
		remove := func(context.Context) error {
			removed++
			if removed == 1 {
				return context.DeadlineExceeded
			}
			return refusalError(nil, private.Failure{Code: 102, Reason: "broker 4 is not registered"})
		}
		e := evacuation{ask: ask, remove: remove, bytesLeft: func(private.Progress) (int64, bool) { return 0, true }}
		if _, err := evacuate(s, c, 4, e); err != nil {
			t.Fatal(err)
		}
		_ = s.Out.Flush()
		if asked != 4 || removed != 2 || !strings.Contains(out.String(), "broker 4 is out of the cluster; 2 replicas were moved") {
			t.Errorf("asked %d times, removed %d times: %s", asked, removed, out.String())
		}
		e.remove = func(context.Context) error {
			return refusalError(nil, private.Failure{Code: 102, Reason: "broker 4 is not registered"})
		}
		var f *exit.Error
		if _, err := evacuate(s, c, 4, e); !errors.As(err, &f) || f.Status != exit.NotFound {
			t.Errorf("a broker that is not there: %v", err)
		}
	})
}
