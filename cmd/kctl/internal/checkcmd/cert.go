package checkcmd

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/security/certs"
	"github.com/karstlog/karst/security/dial"
)

func checkCertCommand(s *ui.Session) *cli.Command {
	return cmdline.Reports.Command(&cli.Command{
		Name: "cert", Usage: "check how long certificates remain valid", ArgsUsage: "[FILE...]",
		Description: cmdline.Describe("Checks every certificate in the files (PEM, JKS or PKCS12). Without files it connects to each bootstrap "+
			"address and verifies the chain as a client would, without logging in. Status 0 is good, 1 a warning, 2 critical, 3 unknown.",
			"kctl check cert certs/k1/listener.pem certs/k1/cluster.pem",
			"kctl check cert --warn 60d --crit 14d -X ssl.ca.location=certs/ca.pem"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "warn", Value: "30d", Usage: "less than `DURATION` left is a warning"},
			&cli.StringFlag{Name: "crit", Value: "7d", Usage: "less than `DURATION` left is critical"},
			&cli.StringFlag{Name: "password-file", Usage: "`FILE` with the password of the JKS or PKCS12 files"},
		}, output.Flags(), admin.Flags()),
		Action: action(s, checkCert),
	})
}

// sourcedCert is a certificate and the file or address that it came from.
type sourcedCert struct {
	*x509.Certificate
	source string
}

func checkCert(s *ui.Session, c *cli.Context, r *result) error {
	warn, warnErr := units.ParseDuration(c.String("warn"))
	crit, critErr := units.ParseDuration(c.String("crit"))
	if err := cmp.Or(warnErr, critErr); err != nil {
		return AsUnknown(err)
	}
	load := servedCerts
	if c.NArg() > 0 {
		load = storedCerts
	}
	all, err := load(s, c)
	if err != nil {
		return err
	}
	now := s.Now()
	for _, x := range all {
		if now.Before(x.NotBefore) {
			return r.report(s, Critical, fmt.Sprintf("%s is not valid before %s", x, x.NotBefore.Format(time.RFC3339)))
		}
	}
	first := slices.MinFunc(all, func(a, b sourcedCert) int { return a.NotAfter.Compare(b.NotAfter) })
	left, status, verb := first.NotAfter.Sub(now), exit.OK, "expires"
	switch {
	case left < 0:
		status, verb = Critical, "expired"
	case left < crit:
		status = Critical
	case left < warn:
		status = Warning
	}
	r.figures = output.Object{{Key: "days_left", Value: left.Hours() / 24}}
	return r.report(s, status, fmt.Sprintf("%s %s at %s | days_left=%.1f;%g:;%g:",
		first, verb, first.NotAfter.Format(time.RFC3339), left.Hours()/24, warn.Hours()/24, crit.Hours()/24))
}

func (c sourcedCert) String() string { return fmt.Sprintf("%q of %s", c.Subject, c.source) }

func storedCerts(s *ui.Session, c *cli.Context) (all []sourcedCert, err error) {
	var password string
	if file := c.String("password-file"); file != "" {
		if password, err = s.ReadPassword(file); err != nil {
			return nil, AsUnknown(err)
		}
	}
	for _, file := range c.Args().Slice() {
		data, err := ui.ReadFile(c.Done(), file)
		if err != nil {
			return nil, AsUnknown(err)
		}
		found, err := certs.ReadCertificates(data, password)
		if err != nil {
			return nil, AsUnknown(exit.About(file, err))
		}
		for _, x := range found {
			all = append(all, sourcedCert{x, file})
		}
	}
	return all, nil
}

func servedCerts(s *ui.Session, c *cli.Context) (all []sourcedCert, err error) {
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutBrokers)
	if err != nil {
		return nil, AsUnknown(err)
	}
	defer closeClient()
	config, err := l.Props.TLSConfig()
	if err != nil {
		return nil, AsUnknown(err)
	}
	for _, addr := range l.Seeds {
		conn, err := (&tls.Dialer{Config: dial.ForBroker(config, addr)}).DialContext(ctx, "tcp", addr)
		if errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(x509.CertificateInvalidError)) {
			return nil, &exit.Error{
				Status: Critical, Text: "CRITICAL: " + addr, Err: err, Advice: l.SecurityAdvice(err), Verdict: true,
			}
		}
		if err != nil {
			return nil, AsUnknown(exit.About("no TLS handshake with "+addr, err))
		}
		state := conn.(*tls.Conn).ConnectionState()
		conn.Close()
		chain := state.PeerCertificates
		if verified, err := dial.VerifyChains(config.RootCAs, chain); err == nil {
			chain = verified[0] // includes the root
		}
		for _, x := range chain {
			all = append(all, sourcedCert{x, addr})
		}
	}
	return all, nil
}
