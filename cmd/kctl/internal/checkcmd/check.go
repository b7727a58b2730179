// Package checkcmd implements `kctl check`, whose exit statuses follow the convention of monitoring plugins.
package checkcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// Critical is the Nagios exit status of a failed check.
const Critical = 2

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:        "check",
		Usage:       "checks for monitoring and for HEALTHCHECK: status 0 is good, 2 is not",
		Subcommands: []*cli.Command{checkHealthCommand(s), checkLagCommand(s), checkCertCommand(s)},
	}
}

func checkHealthCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "health",
		Usage: "check whether a broker is ready for clients",
		Description: cmdline.Describe("Asks /readyz. Meant for the broker on the same machine or in the same container.",
			"kctl check health",
			"kctl check health --http-addr 127.0.0.1:9744 --timeout 10s"),
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "http-addr", Usage: "`HOST:PORT` of the broker's --http-addr (default: KARST_HTTP_ADDR, else 127.0.0.1:9644)"},
			&cli.DurationFlag{Name: "timeout", Value: 5 * time.Second, Usage: "how long to wait for its answer"},
		},
		Action: func(c *cli.Context) error {
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			reasons, err := askReady(ctx, dialable(cmp.Or(c.String("http-addr"), s.Getenv("KARST_HTTP_ADDR"), "127.0.0.1:9644")))
			if err != nil {
				return &exit.Error{Status: Critical, Text: "CRITICAL: no answer", Err: err}
			}
			if len(reasons) > 0 {
				return &exit.Error{Status: Critical, Text: "CRITICAL: " + strings.Join(reasons, "; ")}
			}
			_, err = fmt.Fprintln(s.Out, "OK: takes clients")
			return err
		},
	}
}

// dialable replaces the wildcard host of a listen address with loopback.
func dialable(addr string) string {
	if host, port, err := net.SplitHostPort(addr); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}

// askReady returns why a broker is not ready; nothing when it is.
func askReady(ctx context.Context, addr string) ([]string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/readyz", nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var answer struct {
		Ready   bool     `json:"ready"`
		Reasons []string `json:"reasons"`
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&answer); err != nil {
		return nil, fmt.Errorf("answer of %s: %w", addr, err)
	}
	if !answer.Ready && len(answer.Reasons) == 0 {
		return []string{"not ready"}, nil
	}
	return answer.Reasons, nil
}

// report prints the result of a check, or returns it as an error with the check's status.
func report(s *ui.Session, status int, text string) error {
	text = []string{exit.OK: "OK", Warning: "WARNING", Critical: "CRITICAL"}[status] + ": " + text
	if status != exit.OK {
		return &exit.Error{Status: status, Text: text}
	}
	_, err := fmt.Fprintln(s.Out, text)
	return err
}
