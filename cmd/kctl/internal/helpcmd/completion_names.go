package helpcmd

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

const (
	completionTimeout  = 500 * time.Millisecond
	completionCacheTTL = 30 * time.Second
)

// listers has, for each kind of resource, the function that fetches the names from a cluster.
var listers = map[string]func(*admin.Client, *cli.Context) ([]string, error){
	"topic": func(l *admin.Client, c *cli.Context) (names []string, _ error) {
		topics, err := l.Topics(c.Context, nil, false)
		for _, t := range topics {
			names = append(names, *t.Topic)
		}
		return names, err
	},
	"group": func(l *admin.Client, c *cli.Context) ([]string, error) {
		groups, err := groupops.ListGroups(c.Context, l.OpsClient())
		return groups.Groups(), err
	},
	"subject": func(l *admin.Client, c *cli.Context) ([]string, error) {
		registry, err := l.SchemaRegistryClient(c)
		if err != nil {
			return nil, err
		}
		return registry.Subjects(c.Context, state.Filter{})
	},
}

// clusterNames lists the topics, groups or subjects of the cluster named on the command line, using
// a short-lived cache. Any other kind has no names.
func clusterNames(ctx context.Context, s *ui.Session, inv cmdline.Invocation, kind string) []candidate {
	list, ok := listers[kind]
	if !ok {
		return nil
	}
	own := append(admin.ConnectionFlags(), admin.SchemaRegistryFlag())
	connection := cmdline.Invocation{Path: []*cli.Command{{Flags: own}}}
	for _, f := range inv.Flags {
		if cmdline.FindFlag(own, f.Name) != nil && f.Name != "timeout" {
			connection.Flags = append(connection.Flags, f)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	c, err := connection.Context(ctx)
	if err != nil {
		return nil
	}
	// Tab must not connect to an untrusted project's address
	if found, err := admin.UntrustedProfileFileInUse(s, c); err != nil || found != "" {
		return nil
	}
	var names []string
	cache := completionCache(s, kind, connection.Argv())
	if info, err := os.Stat(cache); err == nil && s.Now().Sub(info.ModTime()) < completionCacheTTL {
		if b, err := os.ReadFile(cache); err == nil && json.Unmarshal(b, &names) == nil {
			return toCandidates(kind, names)
		}
	}
	var options []admin.Option
	if kind == "subject" && (c.IsSet("registry") || s.Getenv("KCTL_REGISTRY") != "") {
		options = append(options, admin.WithoutBrokers)
	}
	l, err := admin.Connect(s, c, options...)
	if err != nil {
		return nil
	}
	defer l.Close()
	if names, err = list(l, c); err != nil {
		return nil
	}
	if b, err := json.Marshal(names); err == nil && cache != "" && os.MkdirAll(filepath.Dir(cache), 0o700) == nil {
		_ = os.WriteFile(cache, b, 0o600) // the cache is optional
	}
	return toCandidates(kind, names)
}

// profileNames lists the profiles of the project and of the user.
func profileNames(s *ui.Session) []candidate {
	var names []string
	user, _ := admin.UserProfilesPath(s) // an empty path has no profiles
	for _, file := range []string{admin.ProjectProfilesPath(s), user} {
		if p, err := admin.ReadProfiles(file); err == nil {
			names = slices.AppendSeq(names, maps.Keys(p.Profiles))
		}
	}
	slices.Sort(names)
	return toCandidates("profile", slices.Compact(names))
}

func toCandidates(kind string, names []string) (out []candidate) {
	for _, n := range names {
		out = append(out, candidate{n, kind})
	}
	return out
}

// completionCache returns the file for the names of a kind and a set of connection flags, or "" if
// there is no cache directory.
func completionCache(s *ui.Session, kind string, argv []string) string {
	dir := s.Getenv("XDG_CACHE_HOME")
	if home := s.Getenv("HOME"); dir == "" && home != "" {
		dir = filepath.Join(home, ".cache")
	}
	if dir == "" {
		return ""
	}
	h := fnv.New64a()
	profile, _ := admin.FindProfile(s, s.Getenv("KCTL_PROFILE")) // without it nothing is completed
	variables := []string{
		s.Getenv("KCTL_BOOTSTRAP_SERVER"), s.Getenv("KCTL_BOOTSTRAP_SERVERS"), s.Getenv("KCTL_COMMAND_CONFIG"),
		s.Getenv("KCTL_REGISTRY"),
	}
	for _, part := range slices.Concat(argv, variables, profile.Bootstrap) {
		h.Write([]byte(part + "\x00"))
	}
	return filepath.Join(dir, "kctl", fmt.Sprintf("%ss-%x.json", kind, h.Sum64()))
}
