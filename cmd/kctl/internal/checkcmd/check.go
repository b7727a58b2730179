// Package checkcmd implements `kctl check`, which checks broker readiness, consumer lag and
// certificate expiry for monitoring systems. Its output and exit statuses follow the Nagios plugin
// convention: 0 is OK, 1 is a warning, 2 is critical and 3 is unknown.
package checkcmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
)

// ExitCritical is the Nagios exit status of a failed check.
const ExitCritical = 2

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:        "check",
		Usage:       "run checks for monitoring systems and Docker HEALTHCHECK (exit status 0 is OK, 2 is critical)",
		Subcommands: []*cli.Command{checkHealthCommand(s), checkLagCommand(s), checkCertCommand(s)},
	}
}

func checkHealthCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:  "health",
		Usage: "check whether a broker is ready for clients",
		Description: cmdline.BuildDescription("Queries a broker's /readyz endpoint and fails if the broker is not ready for "+
			"clients. Intended for a broker on the same machine or in the same container.\n\n"+
			"The check also fails if the broker is ready but a different cluster responds at one of its join "+
			"addresses.\n\n"+
			"TLS is detected automatically. No credentials are sent, and the broker's certificate is verified only "+
			"if --ca is specified.",
			"kctl check health",
			"kctl check health --http-addr 127.0.0.1:9744 --timeout 10s",
			"kctl check health --http-addr https://k1:9644 --ca certs/ca.pem"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{
				Name:  "http-addr",
				Usage: "`[https://]HOST:PORT`: the broker's HTTP address (default: KARST_HTTP_ADDR, or 127.0.0.1:9644)",
			},
			&cli.StringFlag{Name: "ca", Usage: "use TLS, and trust only the certificates in this PEM `FILE`"},
			&cli.StringFlag{Name: "timeout", Usage: "how long to wait for the broker to respond (default: 5s)"},
		}, output.Flags()),
		Action: action(s, func(_ *ui.Session, c *cli.Context, r *result) error {
			timeout, err := units.ParseDuration(cmp.Or(c.String("timeout"), "5s"))
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context, timeout)
			defer cancel()
			roots, err := certs.Config{TrustStore: c.String("ca")}.LoadTrust()
			if err != nil {
				return err
			}
			addr, secure := config.CutHTTPScheme(cmp.Or(c.String("http-addr"), s.Getenv("KARST_HTTP_ADDR"), "127.0.0.1:9644"))
			reasons, err := probeReadiness(ctx, dialableAddr(addr), secure || roots != nil, roots)
			if err != nil {
				return &exit.Error{
					Status: ExitCritical, Text: "CRITICAL: no response", Err: err, CheckResult: true,
					Advice: "make sure that the broker is running, and check --http-addr, --ca and --timeout",
				}
			}
			if len(reasons) > 0 {
				return r.report(s, ExitCritical, strings.Join(reasons, "; "))
			}
			return r.report(s, exit.OK, "ready for clients")
		}),
	})
}

// dialableAddr replaces the wildcard host of a listen address with loopback.
func dialableAddr(addr string) string {
	if host, port, err := net.SplitHostPort(addr); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}

// probeReadiness returns the reasons why a broker is not ready, and its critical problems. Without
// trusted CAs it accepts any certificate, as Kubernetes probes do, because a probe connects to an
// address that is not in the certificate.
func probeReadiness(ctx context.Context, addr string, secure bool, roots *x509.CertPool) ([]string, error) {
	url := "http://" + addr + "/readyz"
	if secure {
		url = "https://" + addr + "/readyz"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true,
		TLSClientConfig: &tls.Config{RootCAs: roots, InsecureSkipVerify: roots == nil},
	}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusBadRequest && !secure { // a TLS port's response to plaintext
		return probeReadiness(ctx, addr, true, roots)
	}
	var body struct {
		Ready    bool     `json:"ready"`
		Reasons  []string `json:"reasons"`
		Critical []string `json:"critical"`
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&body); err != nil {
		return nil, fmt.Errorf("cannot read a broker's readiness status from %s: %w", addr, err)
	}
	if !body.Ready && len(body.Reasons) == 0 {
		return []string{"not ready"}, nil
	}
	return append(body.Reasons, body.Critical...), nil
}

// result is the outcome of a check, as printed in structured output formats such as JSON.
type result struct {
	status  int
	message string
	values  output.OrderedObject
}

var statusNames = []string{exit.OK: "OK", ExitWarning: "WARNING", ExitCritical: "CRITICAL", ExitUnknown: "UNKNOWN"}

// asCheckError gives the exit status UNKNOWN to an error that is not the result of a check. A usage
// error would otherwise exit with 2, which means CRITICAL.
func asCheckError(err error) error {
	if f, ok := errors.AsType[*exit.Error](err); err == nil || ok && f.CheckResult {
		return err
	}
	return &exit.Error{Status: ExitUnknown, Text: "UNKNOWN", Err: err, CheckResult: true}
}

// PrintFailure prints any error from `kctl check` as the result of the check, and returns an error
// that carries the exit status. Monitoring systems read stdout, and some append stderr to it, so
// the result goes only to stdout. With a format such as JSON, it remains an error message on
// stderr.
func PrintFailure(s *ui.Session, inv cmdline.Invocation, err error) error {
	err = asCheckError(err)
	for _, f := range inv.Flags {
		if (f.Name == "output" || f.Name == "o") && !output.IsTextFormat(f.Value) {
			return err
		}
	}
	_, _ = fmt.Fprintln(s.Out, ui.EscapeToOneLine(exit.ErrorText(err))) // the exit status matters more
	return &exit.Error{Err: err, CheckResult: true, Printed: true}
}

// action returns the action of a check.
func action(s *ui.Session, check func(*ui.Session, *cli.Context, *result) error) cli.ActionFunc {
	columns := []output.Column[result]{
		{
			Key: "status", Doc: "result of the check: OK, WARNING, CRITICAL or UNKNOWN",
			Value: func(r result) any { return statusNames[r.status] },
		},
		{
			Key: "message", Doc: "the one-line result, as printed in the default output format",
			Value: func(r result) any { return r.message },
		},
		{
			Key: "figures", Doc: "the measured values: lag and time_lag_seconds, or days_left",
			Value: func(r result) any { return r.values },
		},
	}
	return func(c *cli.Context) error {
		var failure error
		err := output.PrintMessagesAction(s, columns, func(s *ui.Session, c *cli.Context) (*result, error) {
			var r result
			if failure = asCheckError(check(s, c, &r)); failure != nil {
				status, _ := exit.Classify(failure)
				r.status, r.message = min(status, ExitUnknown), exit.ErrorText(failure)
			}
			return &r, nil
		})(c)
		return cmp.Or(asCheckError(err), failure)
	}
}

// report prints the result of a check, or returns it as an error with the check's status.
func (r *result) report(s *ui.Session, status int, text string) error {
	r.message = statusNames[status] + ": " + text
	if status != exit.OK {
		return &exit.Error{Status: status, Text: r.message, CheckResult: true}
	}
	_, err := fmt.Fprintln(s.Out, ui.EscapeToOneLine(r.message))
	return err
}
