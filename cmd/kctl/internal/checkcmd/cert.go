package checkcmd

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/clientauth"
)

func checkCertCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "cert", Usage: "verify certificates and check their expiry dates", ArgsUsage: "[FILE...]",
		Description: cmdline.BuildDescription("Verifies certificate files, or the certificates that the brokers present, and "+
			"reports when the first one expires. The exit status is 0 for OK, 1 for warning, 2 for critical and 3 "+
			"for unknown.\n\n"+
			"Files can be PEM, JKS or PKCS12. For a keystore, the certificate chain is checked. For a truststore, "+
			"every certificate is checked.\n\n"+
			"With --for, a keystore is verified in the same way that a broker verifies it before use. Files in a "+
			"broker directory created by `kctl cluster certs` do not need --for or --ca.\n\n"+
			"Without files, the command connects to each bootstrap address and verifies the chain as a client would, "+
			"without authenticating.\n\n"+
			"Unless you set --warn or --crit, shorter thresholds apply to a certificate with a lifetime of less than "+
			"120 days. If the lifetime is 35 days or less, the warning threshold is 5% of the lifetime. Otherwise, "+
			"it is 25% of the lifetime or 14 days, whichever is shorter. The critical threshold is a quarter of the "+
			"warning threshold. `kctl doctor` uses the same warning threshold.",
			"kctl check cert certs/clients/app.pem --for client --ca certs/ca.pem",
			"kctl check cert certs/k1/listener.pem certs/k1/cluster.pem",
			"kctl check cert --warn 60d --crit 14d -X ssl.ca.location=certs/ca.pem"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "warn", Value: "30d", Usage: "warn if a certificate expires within `DURATION` " +
				"(default: 30d)"},
			&cli.StringFlag{Name: "crit", Value: "7d", Usage: "report critical if a certificate expires within " +
				"`DURATION` (default: 7d)"},
			&cli.StringFlag{Name: "for", Usage: "`USE`: what the files are used for: cluster (the cluster port), " +
				"listener or client"},
			&cli.StringFlag{Name: "ca", Usage: "`FILE`: file with the CA certificates that the peers trust"},
			&cli.StringFlag{Name: "password-file", Usage: "`FILE`: file that contains the password for the JKS or " +
				"PKCS12 files"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: action(s, checkCert),
	})
}

// sourcedCert is a certificate and the file or address that it came from.
type sourcedCert struct {
	*x509.Certificate
	source            string
	warnBefore        time.Duration // see certs.RenewalLeadTime
	chainErr, warning error         // chain problems; see certs.VerifyResult
}

func checkCert(s *ui.Session, c *cli.Context, r *result) error {
	warn, warnErr := units.ParseDuration(c.String("warn"))
	crit, critErr := units.ParseDuration(c.String("crit"))
	if err := cmp.Or(warnErr, critErr); err != nil {
		return err
	}
	load := servedCerts
	if c.NArg() > 0 {
		load = storedCerts
	} else if c.IsSet("for") || c.IsSet("ca") {
		return errors.New("--for and --ca require at least one certificate file")
	}
	all, err := load(s, c)
	if err != nil {
		return err
	}
	now := s.Now()
	for _, x := range all {
		if now.Before(x.NotBefore) {
			return r.report(s, ExitCritical, fmt.Sprintf("%s is not valid before %s", x, x.NotBefore.Format(time.RFC3339)))
		}
	}
	byEnd := func(a, b sourcedCert) int { return a.NotAfter.Compare(b.NotAfter) }
	first := slices.MinFunc(all, byEnd)
	if !c.IsSet("warn") && !c.IsSet("crit") { // use the same thresholds as a broker
		hasTime := func(x sourcedCert) bool { return x.NotAfter.Sub(now) >= x.warnBefore }
		if due := slices.DeleteFunc(slices.Clone(all), hasTime); len(due) > 0 {
			first = slices.MinFunc(due, byEnd)
		}
		warn, crit = first.warnBefore, min(crit, first.warnBefore/4)
	}
	left, status, verb := first.NotAfter.Sub(now), exit.OK, "expires"
	switch {
	case left < 0:
		status, verb = ExitCritical, "expired"
	case left < crit:
		status = ExitCritical
	case left < warn:
		status = ExitWarning
	}
	r.values = output.OrderedObject{{Key: "days_left", Value: left.Hours() / 24}}
	problem := ""
	for _, x := range all {
		if x.chainErr != nil && left >= 0 {
			status, problem = ExitCritical, fmt.Sprintf("%s: %v; ", x.source, x.chainErr)
		} else if x.warning != nil && problem == "" {
			status, problem = max(status, ExitWarning), fmt.Sprintf("%s: %v; ", x.source, x.warning)
		}
	}
	return r.report(s, status, fmt.Sprintf("%s%s %s at %s | days_left=%.1f;%g:;%g:", problem,
		first, verb, first.NotAfter.Format(time.RFC3339), left.Hours()/24, warn.Hours()/24, crit.Hours()/24))
}

func (c sourcedCert) String() string { return fmt.Sprintf("%q from %s", c.Subject, c.source) }

func storedCerts(s *ui.Session, c *cli.Context) (all []sourcedCert, err error) {
	var password string
	if file := c.String("password-file"); file != "" {
		if password, err = s.ReadPassword(file); err != nil {
			return nil, err
		}
	}
	for _, file := range c.Args().Slice() {
		v, err := verifyFile(c, file, password, s.Now())
		if err != nil {
			return nil, err
		}
		for _, x := range v.Chain {
			all = append(all, sourcedCert{x, file, v.Chain.RenewalLeadTimeOf(x), v.Fault, v.Warning})
		}
	}
	return all, nil
}

// verifyFile verifies the certificate chain in a keystore. For a truststore, the result only lists
// all its certificates.
func verifyFile(c *cli.Context, file, password string, now time.Time) (v certs.VerifyResult, err error) {
	role, caFile, err := roleAndCAFile(c, file)
	if err != nil {
		return v, err
	}
	var trusted []*x509.Certificate
	if caFile != "" {
		if _, trusted, err = readStore(c, caFile, password); err != nil {
			return v, err
		}
	}
	data, found, err := readStore(c, file, password)
	if err != nil {
		return v, err
	}
	isLeaf := func(x *x509.Certificate) bool { return !x.IsCA }
	asked := role != certs.RoleAny || caFile != ""
	switch presented, err := certs.ReadKeyStoreChain(data, password); {
	case err == nil:
		found = presented
	case certs.IsKeyMismatch(err):
		return certs.VerifyResult{Chain: found, Fault: err}, nil
	case asked && slices.ContainsFunc(found, isLeaf): // the key is in another file
		found = slices.Insert(found, 0, found[slices.IndexFunc(found, isLeaf)])
	case found[0].IsCA || slices.ContainsFunc(found[1:], isLeaf):
		return certs.VerifyResult{Chain: found}, nil
	}
	v = certs.Verify(found, trusted, role, now)
	if !asked {
		v.Warning = nil // a keystore rarely includes its root CA
	}
	return v, nil
}

func readStore(c *cli.Context, file, password string) (data []byte, found []*x509.Certificate, err error) {
	if data, err = ui.ReadFile(c.Done(), file); err != nil {
		return nil, nil, err
	}
	if found, err = certs.ReadCertificates(data, password); err != nil {
		return nil, nil, exit.Wrap(file, err)
	}
	return data, found, nil
}

// roleAndCAFile returns the role of a certificate file and the path of its CA file. They come from
// --for and --ca, or else from the file names that `kctl cluster certs` uses in a broker's
// directory.
func roleAndCAFile(c *cli.Context, file string) (role certs.Role, caFile string, err error) {
	roles := map[string]certs.Role{"cluster": certs.RoleClusterPort, "listener": certs.RoleListener, "client": certs.RoleClient}
	role = certs.RoleAny
	for use, ca := range map[string]string{"cluster": "cluster-ca.pem", "listener": "ca.pem"} {
		beside := filepath.Join(filepath.Dir(file), ca)
		if _, err := os.Stat(beside); err == nil && filepath.Base(file) == use+".pem" {
			role, caFile = roles[use], beside
		}
	}
	if given, known := roles[c.String("for")]; known {
		role = given
	} else if c.IsSet("for") {
		return role, "", fmt.Errorf("--for %q: expected cluster, listener or client", c.String("for"))
	}
	return role, cmp.Or(c.String("ca"), caFile), nil
}

func servedCerts(s *ui.Session, c *cli.Context) (all []sourcedCert, err error) {
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutBrokers)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	config, err := l.Props.TLSConfig()
	if err != nil {
		return nil, err
	}
	for _, addr := range l.Seeds {
		conn, err := (&tls.Dialer{Config: clientauth.TLSConfigForBroker(config, addr)}).DialContext(ctx, "tcp", addr)
		if errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(x509.CertificateInvalidError)) {
			return nil, &exit.Error{
				Status: ExitCritical, Text: "CRITICAL: " + addr, Err: err, Advice: l.SecurityAdvice(err), CheckResult: true,
			}
		}
		if err != nil {
			return nil, exit.Wrap("TLS handshake failed with "+addr, err)
		}
		state := conn.(*tls.Conn).ConnectionState()
		conn.Close()
		chain := state.PeerCertificates
		if verified, err := clientauth.VerifyChains(config.RootCAs, chain); err == nil {
			chain = certs.LatestExpiringChain(verified) // includes the root
		}
		for _, x := range chain {
			all = append(all, sourcedCert{Certificate: x, source: addr, warnBefore: certs.Chain(chain).RenewalLeadTimeOf(x)})
		}
	}
	return all, nil
}
