package clustercmd

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// setup is one run of `kctl cluster setup`. It extends the directory of `kctl cluster certs`, whose
// top level holds the persistent state: the secrets and the host inventory.
//
// Each run regenerates the host directories from that state and from the shared settings. The
// brokers' configurations therefore cannot drift apart, and a run that fails halfway can be
// repeated. No host is contacted. Anything that can be checked only on a host is checked there by
// the package's karst-configure script.
type setup struct {
	s        *ui.Session
	dir      string // absolute
	lifetime time.Duration

	inventory
	origin   origin
	brokers  []*hostPlan
	losses   []string        // what the new settings would disable
	password string          // the first admin's password; empty if stored elsewhere
	profiles *admin.Profiles // nil if the profile file is not changed
}

// origin describes what a run found in its directory.
type origin int

const (
	newCluster     origin = iota // nothing that a broker could be using
	adoptedCluster               // CAs created by `kctl cluster certs`
	knownCluster                 // an inventory with hosts
)

// minBrokersForHA is the number of brokers, and of zones, that a cluster needs to tolerate the
// failure of one.
const minBrokersForHA = 3

func clusterSetupCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[*hostPlan]{
		{Key: "host", Doc: "the broker's first host name", Value: func(b *hostPlan) any { return b.name() }},
		{Key: "id", Doc: "broker ID", Value: func(b *hostPlan) any { return b.ID }},
		{
			Key: "zone", Doc: "the broker's broker.rack setting",
			Value: func(b *hostPlan) any { return output.NilIfEmpty(b.Zone) },
		},
		{Key: "path", Doc: "the directory to copy to the host", Value: func(b *hostPlan) any { return b.dir }},
		{Key: "status", Doc: "done; planned with --dry-run", Value: func(b *hostPlan) any { return b.status }},
	}
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "setup", Usage: "generate all configuration files for a production cluster",
		ArgsUsage: "[HOST[,NAME...]=ZONE...]",
		Description: cmdline.BuildDescription("Generates certificates, keys, the admin user, a kctl profile, and one "+
			"directory per host with all the files that its broker needs. The command does not connect to any host. "+
			"See docs/cluster.md for the full procedure.\n\n"+
			"When you run the command again, it keeps the existing hosts and their broker IDs, adds any hosts that "+
			"you specify, rereads the settings and renews the broker certificates. The certificate authorities, "+
			"shared keys and admin password do not change.",
			"kctl cluster setup k1=zone-a k2=zone-b k3=zone-c --dir production",
			"kctl cluster setup k4,k4.example.com=zone-a --dir production",
			"kctl cluster setup --remove k4 --dir production"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "settings", Value: "cluster.properties", Usage: "`FILE` with the settings shared " +
				"by all brokers"},
			&cli.StringFlag{Name: "dir", Value: "certs", Usage: "`DIRECTORY` for the cluster's secrets and the per-host files"},
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the cluster's profile (default: the name used " +
				"previously, or production)"},
			&cli.StringSliceFlag{Name: "remove", Usage: "delete the files of a decommissioned `HOST`; repeatable"},
			validFlag(),
		}, output.Flags()),
		Action: output.PrintListAction(s, cols, setUpCluster),
	})
}

func setUpCluster(s *ui.Session, c *cli.Context) ([]*hostPlan, error) {
	u := &setup{s: s}
	if err := u.plan(c); err != nil {
		return nil, err
	}
	u.warnOfLayout()
	write := func(context.Context) error { return u.write() }
	slices.Sort(u.losses)
	change := ops.Change{Apply: write, Losses: ops.KnownLosses(slices.Compact(u.losses)...), ApprovalWord: u.Profile}
	status, err := cmdline.RunChange(s, c, ops.Client{ClusterLabel: u.dir}, change)
	if err != nil {
		return nil, err
	}
	for _, b := range u.brokers {
		b.status = status
	}
	if status == ops.ChangeDone {
		u.printNextSteps(c.String("dir"))
	}
	return u.brokers, nil
}

// plan reads and validates all input, and writes nothing.
func (u *setup) plan(c *cli.Context) (err error) {
	if u.lifetime, err = parseLifetime(c); err != nil {
		return err
	}
	if u.dir, err = filepath.Abs(c.String("dir")); err != nil {
		return err
	}
	if err := u.readInventory(); err != nil {
		return err
	}
	if err := u.checkSecrets(); err != nil {
		return err
	}
	if err := u.changeHosts(c.Args().Slice(), c.StringSlice("remove")); err != nil {
		return err
	}
	if err := u.planBrokers(c.String("settings")); err != nil {
		return err
	}
	if c.IsSet("name") {
		u.Profile = c.String("name")
	}
	return u.planProfile()
}

// planProfile plans to add the kctl profile, or to update its addresses. It never makes the profile
// current, because that would direct the commands in all of the user's shells to this cluster.
func (u *setup) planProfile() error {
	file, err := admin.UserProfilesPath(u.s)
	if err != nil {
		return err
	}
	all, err := admin.ReadProfiles(file)
	if err != nil {
		return err
	}
	p, taken := all.Profiles[u.Profile]
	switch {
	case taken && u.origin == newCluster:
		return preconditionError("profile "+u.Profile+" already exists, but "+u.dir+" does not contain a cluster configuration",
			"to update that profile's cluster, set --dir to the directory in which the cluster was set up. To create "+
				"a new cluster, choose a different --name, "+
				humanize.Command("or run `kctl profile delete %s`", u.Profile))
	case taken && p.Properties["ssl.ca.location"] != u.path("ca.pem"):
		u.s.Warn("profile %s was not updated, because it does not use this cluster's CA certificate (%s); "+
			"use --name to create a separate profile",
			u.Profile, u.path("ca.pem"))
		return nil
	case !taken && u.password == "":
		u.s.Warn("skipping the kctl profile, because the admin password file %s is missing", u.path(adminPassword))
		return nil
	case !taken:
		p.Properties = map[string]string{
			"security.protocol": "SASL_SSL", "ssl.ca.location": u.path("ca.pem"), "sasl.mechanism": "SCRAM-SHA-512",
			"sasl.username": adminUser, "sasl.password": "@" + u.path(adminPassword),
		}
	}
	p.Bootstrap = nil
	for _, b := range u.brokers {
		p.Bootstrap = append(p.Bootstrap, b.addr)
	}
	all.Profiles[u.Profile], u.profiles = p, all
	return nil
}

func (u *setup) warnOfLayout() {
	var zones []string
	for _, b := range u.brokers {
		zones = append(zones, b.Zone)
	}
	slices.Sort(zones)
	switch {
	case len(u.brokers) < minBrokersForHA:
		u.s.Warn("the cluster has only %s; at least three are required to tolerate the failure of one",
			humanize.Count(len(u.brokers), "host"))
	case zones[0] == "":
		u.s.Warn("some hosts have no zone; specify each host as HOST=ZONE, even if all are in the same zone")
	case u.origin != knownCluster && len(slices.Compact(zones)) < minBrokersForHA:
		u.s.Warn("the hosts are in fewer than three zones, so a zone failure can make the cluster unavailable; to " +
			"accept this risk, run `kctl notify accept rack-holds-quorum` after the cluster has started")
	}
}

func (u *setup) printNextSteps(dir string) {
	if u.origin != knownCluster {
		u.s.Info("keep the directory %s secret and save a copy of it; cluster backups cannot be restored without "+
			"the %s file in it", u.dir, storeKey)
	}
	if u.origin == newCluster {
		u.s.Info("this is a new cluster; select it in a shell with `export KCTL_PROFILE=%s`", humanize.ShellQuote(u.Profile))
	}
	var changed []string
	for _, b := range u.brokers {
		changed = append(changed, b.changed...)
	}
	slices.Sort(changed)
	if len(changed) > 0 {
		u.s.Info("these settings changed and take effect when the brokers restart: %s",
			strings.Join(slices.Compact(changed), ", "))
	}
	u.s.Info("install the files on each host with `tar -C %s/HOST -c . | ssh HOST sudo karst-configure`",
		humanize.ShellQuote(dir))
}

func (u *setup) path(names ...string) string { return filepath.Join(u.dir, filepath.Join(names...)) }

func preconditionError(text, advice string) error {
	return &exit.Error{Status: exit.PreconditionFailed, Text: text, Advice: advice}
}
