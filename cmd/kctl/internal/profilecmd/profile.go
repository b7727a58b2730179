// Package profilecmd implements `kctl profile`, which lists and edits the saved connection
// profiles. Package admin reads and writes the profile files.
package profilecmd

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// profileRow is a profile in a list.
type profileRow struct {
	name string
	admin.Profile
	current bool
	file    string
}

func profileColumns() []output.Column[profileRow] {
	return []output.Column[profileRow]{
		{Key: "name", Doc: "the profile name", Value: func(p profileRow) any { return p.name }},
		{Key: "current", Doc: "whether the profile is used by default", Value: func(p profileRow) any { return p.current }},
		{
			Key: "bootstrap", Doc: "brokers", Value: func(p profileRow) any { return output.EmptyIfNil(p.Bootstrap) },
			Text: func(p profileRow) string { return strings.Join(p.Bootstrap, ",") },
		},
		{
			Key: "properties", Doc: "names of the profile's client properties; values are omitted because they may be secret",
			Value: func(p profileRow) any { return output.EmptyIfNil(slices.Sorted(maps.Keys(p.Properties))) },
			Text:  func(p profileRow) string { return strings.Join(slices.Sorted(maps.Keys(p.Properties)), ",") },
		},
		{Key: "file", Wide: true, Doc: "the file that defines the profile", Value: func(p profileRow) any { return p.file }},
	}
}

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "profile",
		Usage: "save cluster connection settings as profiles, and switch between them",
		Subcommands: []*cli.Command{
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "list", Usage: "list profiles",
				Description: cmdline.BuildDescription("Lists the connection profiles of the current project and user. A "+
					"profile is a named set of broker addresses and client properties.\n\n"+
					"Profiles are read from the project's .kctl.yaml (searched for from the current directory up to "+
					"the root of the git repository) and from ~/.config/kctl/config.yaml (or KCTL_CONFIG).\n\n"+
					"A project's .kctl.yaml can only use secrets from its own directory, unless its path is "+
					"listed in the environment variable KCTL_TRUST.",
					"kctl profile list", "kctl profile list -o wide"),
				Flags: cmdline.JoinFlags(nil, output.Flags()),
				Action: output.PrintListAction(s, profileColumns(), func(*ui.Session, *cli.Context) ([]profileRow, error) {
					return profileRows(s, nil)
				}),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "current", Usage: "show the current profile, for example in a shell prompt",
				Description: cmdline.BuildDescription("Shows the profile that commands currently use. If an environment "+
					"variable directs commands to another cluster, a warning is printed instead.",
					"kctl profile current -o name", "kctl profile current -o 'go={{.name}}'"),
				Flags: cmdline.JoinFlags(nil, output.Flags()), Action: output.PrintListAction(s, profileColumns(), profileCurrent),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name: "add", Usage: "add or replace a profile", ArgsUsage: "NAME",
				Description: cmdline.BuildDescription("Saves the brokers from -b and the client properties from -X as a "+
					"named profile. To keep a secret out of the profile, refer to it with -X sasl.password=@FILE or "+
					"env:NAME. The first profile that you add becomes the current profile.",
					"kctl profile add local -b localhost:9092",
					"kctl profile add prod -b k1:9092,k2:9092 -X security.protocol=SASL_SSL -X sasl.password=env:PROD_PASSWORD"),
				Flags: cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()), Action: output.PrintListAction(s, profileColumns(), profileAdd),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name: "use", Usage: "set the current profile", ArgsUsage: "NAME",
				Description: cmdline.BuildDescription("Makes a profile the default for later commands.",
					"kctl profile use prod", "kctl profile use local"),
				Flags: cmdline.JoinFlags(nil, output.Flags()), Action: output.PrintListAction(s, profileColumns(), profileUse),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name: "delete", Usage: "delete a profile", ArgsUsage: "NAME",
				Description: cmdline.BuildDescription("Removes a profile from your configuration file. The cluster is not affected.",
					"kctl profile delete local", "kctl profile delete prod"),
				Flags: cmdline.JoinFlags(nil, output.Flags()), Action: output.PrintListAction(s, profileColumns(), profileDelete),
			}),
		},
	}
}

// profileRows lists all profiles. If edited is not nil, it is used instead of the user's profile
// file on disk.
func profileRows(s *ui.Session, edited *admin.Profiles) ([]profileRow, error) {
	var files []string
	if f := admin.ProjectProfilesPath(s); f != "" {
		files = append(files, f)
	}
	user, err := admin.UserProfilesPath(s)
	if err != nil {
		return nil, err
	}
	var rows []profileRow
	current := admin.CurrentProfile(s, edited)
	for _, f := range append(files, user) {
		p, err := admin.ReadProfiles(f)
		if err != nil {
			return nil, err
		}
		if edited != nil && f == edited.Path {
			p = edited
		}
		for _, name := range slices.Sorted(maps.Keys(p.Profiles)) {
			if !slices.ContainsFunc(rows, func(r profileRow) bool { return r.name == name }) {
				rows = append(rows, profileRow{name: name, Profile: p.Profiles[name], file: f})
			} else {
				admin.WarnIfProfileShadowed(s, files[0], name)
			}
		}
	}
	for i := range rows {
		if rows[i].name == current.Name { // both files may have the name
			rows[i] = profileRow{current.Name, current, true, current.File}
		}
	}
	return rows, nil
}

func profileCurrent(s *ui.Session, _ *cli.Context) ([]profileRow, error) {
	rows, err := profileRows(s, nil)
	return slices.DeleteFunc(rows, func(r profileRow) bool { return !r.current }), err
}

// editProfiles applies edit to the user's profile file, and returns the resulting list of profiles.
func editProfiles(s *ui.Session, c *cli.Context, edit func(p *admin.Profiles, name string) error) ([]profileRow, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "name"); err != nil {
		return nil, err
	}
	file, err := admin.UserProfilesPath(s)
	if err != nil {
		return nil, err
	}
	p, err := admin.ReadProfiles(file)
	if err != nil {
		return nil, err
	}
	if err := edit(p, c.Args().First()); err != nil {
		return nil, err
	}
	write := func(context.Context) error { return exit.Wrap("write "+file, p.Write()) }
	if _, err := cmdline.RunChange(s, c, ops.Client{ClusterLabel: file}, ops.Change{Apply: write}); err != nil {
		return nil, err
	}
	return profileRows(s, p)
}

func profileAdd(s *ui.Session, c *cli.Context) ([]profileRow, error) {
	return editProfiles(s, c, func(p *admin.Profiles, name string) error {
		if name == admin.NoProfile {
			return exit.Usagef("the name %s is reserved to mean \"no profile\"; choose another name", name)
		}
		added := admin.Profile{Properties: map[string]string{}}
		for _, b := range c.StringSlice("bootstrap-server") {
			added.Bootstrap = append(added.Bootstrap, strings.Split(b, ",")...)
		}
		if len(added.Bootstrap) == 0 {
			return exit.Usagef("missing -b HOST:PORT")
		}
		for _, x := range c.StringSlice("property") {
			key, value, ok := strings.Cut(x, "=")
			if !ok {
				return exit.Usagef("-X: expected KEY=VALUE") // the text may be a password
			}
			added.Properties[key] = value
		}
		p.Profiles[name] = added
		p.Current = cmp.Or(p.Current, name)
		return nil
	})
}

func profileUse(s *ui.Session, c *cli.Context) ([]profileRow, error) {
	rows, err := editProfiles(s, c, func(p *admin.Profiles, name string) error {
		p.Current = name
		_, err := admin.FindProfile(s, name)
		return err
	})
	name := c.Args().First()
	if err == nil && !slices.ContainsFunc(rows, func(r profileRow) bool { return r.current && r.name == name }) {
		s.Warn("profile %s is not in effect here, because an environment variable or the project's .kctl.yaml "+
			"overrides it; use --profile %[1]s to select it",
			humanize.ShellQuote(name))
	}
	return rows, err
}

func profileDelete(s *ui.Session, c *cli.Context) ([]profileRow, error) {
	return editProfiles(s, c, func(p *admin.Profiles, name string) error {
		if _, ok := p.Profiles[name]; !ok {
			return &exit.Error{Status: exit.NotFound, Text: "profile " + name + " does not exist in " + p.Path}
		}
		delete(p.Profiles, name)
		if p.Current == name {
			p.Current = ""
		}
		return nil
	})
}
