package clustercmd

import (
	"cmp"
	"context"
	"crypto/x509"
	"io/fs"
	"net"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/vfs"
)

// brokerPropertiesTemplate is the server.properties file of a broker. DIR is a placeholder for the
// broker's certificate directory.
const brokerPropertiesTemplate = `# Between brokers
karst.cluster.tls.cert=DIR/cluster.pem
karst.cluster.tls.key=DIR/cluster.pem
karst.cluster.tls.ca=DIR/cluster-ca.pem
karst.gossip.key.file=DIR/gossip.key

# SSL and SASL_SSL listeners
ssl.keystore.type=PEM
ssl.keystore.location=DIR/listener.pem
ssl.truststore.type=PEM
ssl.truststore.location=DIR/ca.pem

# Deny whatever no ACL allows
authorizer.class.name=karst
`

var (
	hostPattern   = lazyregexp.New(`^(\*\.)?\w[\w.-]*$`)
	clientPattern = lazyregexp.New(`^\w[\w.@-]*$`)
)

type issuedRow struct {
	name, kind, path string
	expires          time.Time
	status           string
}

func clusterCertsCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[issuedRow]{
		{Key: "name", Doc: "the broker's first host name, or the client's principal", Value: func(r issuedRow) any { return r.name }},
		{Key: "kind", Doc: "kind of certificate: broker or client", Value: func(r issuedRow) any { return r.kind }},
		{Key: "path", Doc: "the broker's directory, or the client's key store", Value: func(r issuedRow) any { return r.path }},
		{
			Key: "expires", Doc: "expiration time of the certificate",
			Value: func(r issuedRow) any { return r.expires.UTC().Format(time.RFC3339) },
		},
		{Key: "status", Doc: "done; planned with --dry-run", Value: func(r issuedRow) any { return r.status }},
	}
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "certs", Usage: "create certificate authorities, and certificates for brokers and clients", ArgsUsage: "[HOST[,HOST...]...]",
		Description: cmdline.BuildDescription("Creates the TLS certificates for a cluster. Each argument describes one "+
			"broker and lists all host names and addresses that the broker advertises.\n\n"+
			"The command creates a directory for each broker with its certificates, the gossip key and a "+
			"server.properties file. Copy that directory to --install-dir on the broker's host. Brokers do not need "+
			"any of the other files. Configure clients to trust ca.pem.\n\n"+
			"The cluster (inter-broker) port uses a separate certificate authority (CA), so a client certificate "+
			"cannot be used to impersonate a broker.\n\n"+
			"Run the command again to renew certificates or to add a broker. The existing CAs, gossip key and "+
			"server.properties are kept.",
			"kctl cluster certs k1 k2 k3", "kctl cluster certs k4,k4.example.com,192.0.2.4 --valid 90d", "kctl cluster certs --client app"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "dir", Value: "certs", Usage: "`DIRECTORY` that contains the certificate " +
				"authorities and the certificates they issue"},
			&cli.StringFlag{
				Name: "install-dir", Usage: "`DIRECTORY` on each broker's host where its files will be installed " +
					"(default: the same path as on this host)",
			},
			&cli.StringSliceFlag{Name: "client", Usage: "issue a client certificate for User:CN=`NAME`; repeatable"},
			validFlag(),
		}, output.Flags()),
		Action: output.PrintListAction(s, cols, issueCerts),
	})
}

func validFlag() cli.Flag {
	return &cli.StringFlag{Name: "valid", Value: "730d", Usage: "`DURATION` for which the certificates are valid"}
}

func parseLifetime(c *cli.Context) (time.Duration, error) {
	lifetime, err := units.ParseDuration(c.String("valid"))
	if err == nil && lifetime < time.Minute {
		err = exit.Usagef("--valid must be at least one minute; to specify days, use a value such as 365d")
	}
	return lifetime, err
}

func checkCertNames(brokers, clients []string) error {
	if len(brokers)+len(clients) == 0 {
		return exit.Usagef("at least one broker host name or --client is required")
	}
	for _, broker := range brokers {
		for host := range strings.SplitSeq(broker, ",") {
			if ip := net.ParseIP(host); ip.IsUnspecified() || ip == nil && !hostPattern().MatchString(host) {
				return exit.Usagef("invalid host %q: expected a host name or address that other machines can connect "+
					"to, without a port", host)
			}
		}
	}
	for _, name := range clients {
		if !clientPattern().MatchString(name) {
			return exit.Usagef("invalid --client %q: use only letters, digits and . _ - @, and start with a letter or digit",
				name)
		}
	}
	return nil
}

func issueCerts(s *ui.Session, c *cli.Context) (rows []issuedRow, err error) {
	lifetime, err := parseLifetime(c)
	if err = cmp.Or(err, checkCertNames(c.Args().Slice(), c.StringSlice("client"))); err != nil {
		return nil, err
	}
	install := c.String("install-dir")
	if install != "" && !path.IsAbs(install) {
		return nil, exit.Usagef("--install-dir %q must be an absolute path on the broker hosts", install)
	}
	root, err := filepath.Abs(c.String("dir"))
	now := s.Now()
	if err = cmp.Or(err, checkAuthorities(c.String("dir"), now, lifetime)); err != nil {
		return nil, err
	}
	brokers, clients, status := c.Args().Slice(), c.StringSlice("client"), ops.ChangePlanned
	for _, broker := range brokers {
		host, _, _ := strings.Cut(broker, ",")
		rows = append(rows, issuedRow{host, "broker", filepath.Join(root, host), now.Add(lifetime), status})
	}
	for _, name := range clients {
		store := filepath.Join(root, "clients", name+".pem")
		rows = append(rows, issuedRow{"User:CN=" + name, "client", store, now.Add(lifetime), status})
	}
	noteNewAuthorities(s, root)
	issued := 0
	status, err = cmdline.RunChange(s, c, ops.Client{ClusterLabel: root}, ops.Change{Apply: func(context.Context) error {
		s.Owners.TrackDirs(c.String("dir"))
		is, err := openIssuer(c.String("dir"), now)
		if err != nil {
			return err
		}
		for i, r := range rows {
			if i < len(brokers) {
				err = is.writeBroker(r.path, cmp.Or(install, r.path), strings.Split(brokers[i], ","), lifetime)
			} else {
				err = is.clients.issue(r.path, clients[i-len(brokers)], nil, lifetime, x509.ExtKeyUsageClientAuth)
			}
			if err != nil {
				return ops.PartialFailure(issued, err)
			}
			issued++
		}
		s.Info("configure clients to trust %s; keep ca.key and cluster-ca.key secret, and back them up because "+
			"renewals require them",
			filepath.Join(root, "ca.pem"))
		return nil
	}})
	for i := range rows {
		rows[i].status = status
	}
	if err != nil {
		rows = rows[:issued]
	}
	return rows, err
}

// noteNewAuthorities notifies the user if the command will create a new CA. That is expected on the
// first run, but on a renewal it means that the command was run in the wrong directory.
func noteNewAuthorities(s *ui.Session, dir string) {
	missing := slices.DeleteFunc([]string{"ca.key", clusterCAKey}, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	})
	if len(missing) > 0 {
		s.Info("%s contains no %s, so this command creates a new certificate authority, which existing brokers and "+
			"clients will not trust. This is expected for a new cluster. To renew or add certificates for an "+
			"existing cluster, set --dir to the directory that you used originally",
			dir, strings.Join(missing, " and no "))
	}
}

// checkAuthorities returns an error unless the CAs in dir, or new ones, can issue certificates with
// the given lifetime. It writes nothing.
func checkAuthorities(dir string, now time.Time, lifetime time.Duration) error {
	// A broker's machine has only that broker's directory, without the certificate authorities.
	// Creating new authorities there would cut the broker off from the cluster.
	issued, _ := fs.Glob(os.DirFS(dir), "*/cluster.pem")
	if _, err := os.Stat(filepath.Join(dir, clusterCAKey)); err != nil && len(issued) > 0 {
		return &exit.Error{
			Status: exit.PreconditionFailed, Text: dir + " contains certificates but not the private keys of their " +
				"certificate authorities",
			Advice: "run this command on the host that has ca.key and cluster-ca.key, or create new certificate " +
				"authorities in a different --dir",
		}
	}
	for _, base := range []string{"ca", "cluster-ca"} {
		a, err := readAuthority(filepath.Join(dir, base), base, now)
		if err == nil {
			_, err = a.sign(x509.Certificate{}, base, lifetime)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// issuer holds the CAs and keys that all brokers of a cluster share, as loaded from the certificate
// directory.
type issuer struct {
	clients, cluster *certAuthority
	// The contents of the CA file and of the gossip key file that each broker gets. During a
	// rotation, each holds two entries.
	trusted, gossipKeys []byte
}

func openIssuer(dir string, now time.Time) (is issuer, err error) {
	if is.clients, err = openAuthority(filepath.Join(dir, "ca"), "Karst client CA", now); err != nil {
		return is, err
	}
	if is.cluster, err = openAuthority(filepath.Join(dir, "cluster-ca"), "Karst cluster CA", now); err != nil {
		return is, err
	}
	if _, err := readOrCreateFile(filepath.Join(dir, gossipKey), newSharedKey()); err != nil {
		return is, err
	}
	for name, file := range map[string]*[]byte{clusterCAKey: &is.trusted, gossipKey: &is.gossipKeys} {
		s, err := readSecret(dir, name)
		if err == nil {
			*file, _, err = s.fileForBrokers()
		}
		if err != nil {
			return is, err
		}
	}
	return is, vfs.WriteUserFile(filepath.Join(dir, "cluster-ca.pem"), is.trusted, 0o644, 0o755)
}

func (is issuer) writeBroker(dir, install string, hosts []string, lifetime time.Duration) error {
	in := func(name string) string { return filepath.Join(dir, name) }
	if err := cmp.Or(
		is.clients.issue(in("listener.pem"), hosts[0], hosts, lifetime, x509.ExtKeyUsageServerAuth),
		is.cluster.issue(in("cluster.pem"), hosts[0], hosts, lifetime, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth),
	); err != nil {
		return err
	}
	for name, data := range map[string][]byte{
		"ca.pem": is.clients.certificate(), "cluster-ca.pem": is.trusted, gossipKey: is.gossipKeys,
		"server.properties": []byte(strings.ReplaceAll(brokerPropertiesTemplate, "DIR", filepath.ToSlash(filepath.Clean(install)))),
	} {
		if _, err := readOrCreateFile(in(name), data); err != nil {
			return err
		}
	}
	return nil
}
