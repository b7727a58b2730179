package admin

import (
	"flag"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// TargetCluster is the cluster that a command acts on.
type TargetCluster struct {
	Seeds  []string
	Source string // describes where the seeds come from
	// Profile is the selected profile. It is zero if the seeds do not belong to that profile.
	Profile Profile
	// untrusted is the untrusted file that provided the seeds or a TLS or SASL setting, if any.
	untrusted UntrustedProfileFile
}

func (t TargetCluster) String() string {
	return fmt.Sprintf("the cluster at %s (%s)", strings.Join(t.Seeds, ","), t.Source)
}

// ChooseTargetCluster selects the cluster from the flags, environment variables, client properties
// and profile. It warns if the environment overrides the selected profile, because that is not
// visible on the command line.
func ChooseTargetCluster(s *ui.Session, c *cli.Context, p *Properties) (TargetCluster, error) {
	type source struct {
		name, seeds string
		unseen      bool
	}
	variable := func(name string) source { return source{name, s.Getenv(name), true} }
	profile := source{name: "profile " + p.profile.Name, seeds: strings.Join(p.profile.Bootstrap, ",")}
	typed := c.IsSet("property") || c.IsSet("command-config")
	property := source{"bootstrap.servers", p.Values["bootstrap.servers"], !typed}
	if property.seeds != "" && property.seeds == p.profile.Properties[property.name] {
		profile.seeds, property = property.seeds, source{}
	}
	chosen := source{name: "the default", seeds: DefaultBootstrapServer}
	others := []source{variable("KCTL_BOOTSTRAP_SERVER"), variable("KCTL_BOOTSTRAP_SERVERS"), property}
	other := slices.IndexFunc(others, func(s source) bool { return s.seeds != "" })
	switch given := c.StringSlice("bootstrap-server"); {
	case len(given) > 0:
		chosen = source{name: "--bootstrap-server", seeds: strings.Join(given, ",")}
	case c.String("profile") != "" && c.String("profile") != NoProfile:
		chosen = source{name: profile.name, seeds: strings.Join(p.profile.Bootstrap, ",")}
	case other >= 0:
		chosen = others[other]
	default:
		if err := checkFileAddress(clientFileName(s, c), p.file); err != nil && p.Values["bootstrap.servers"] == "" {
			return TargetCluster{}, err
		}
		if profile.seeds != "" {
			chosen = profile
		}
	}
	t, own := TargetCluster{Seeds: clientauth.SplitBootstrapServers(chosen.seeds), Source: chosen.name},
		clientauth.SplitBootstrapServers(profile.seeds)
	// If the profile sets its address under a librdkafka alias, the address appears to come from
	// the property.
	ofProfile := chosen.name == profile.name || chosen == property && p.origins[property.name] == nil
	if ofProfile || p.profileSetsSecurity() {
		t.untrusted = p.profile.Untrusted
	}
	switch {
	case len(t.Seeds) == 0:
		return t, exit.Usagef("--bootstrap-server does not contain a broker address")
	case len(own) == 0 || slices.Contains(own, t.Seeds[0]):
		t.Profile = p.profile
	case chosen.unseen:
		s.WarnOnce("%s overrides %s, so commands are sent to %s; to use the profile, unset %[1]s or specify --profile",
			t.Source, profile.name, chosen.seeds)
	}
	return t, nil
}

// CurrentProfile returns the profile whose cluster a command without flags would connect to, if
// any. If edited is not nil, it is used instead of the file at its path.
func CurrentProfile(s *ui.Session, edited *Profiles) Profile {
	noFlags := cli.NewContext(nil, flag.NewFlagSet("", flag.ContinueOnError), nil)
	profile, err := selectProfile(s, "", edited)
	var p *Properties
	if err == nil {
		p, err = mergeProperties(s, noFlags, profile)
	}
	t := TargetCluster{Profile: profile}
	if err == nil {
		t, err = ChooseTargetCluster(s, noFlags, p)
	}
	if err != nil {
		s.Warn("commands will fail: %s", exit.ErrorText(err))
	}
	return t.Profile
}
