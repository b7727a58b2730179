package admin

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v4"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/fileowner"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/vfs"
)

// Profiles is a file of named clusters: a project's .kctl.yaml, or the user's config.yaml.
type Profiles struct {
	Current  string             `yaml:"current,omitempty"`
	Profiles map[string]Profile `yaml:"profiles,omitempty"`
	Path     string             `yaml:"-"`
}

// Profile holds the addresses and client properties for one cluster.
type Profile struct {
	Bootstrap  []string             `yaml:"bootstrap"`
	Properties map[string]string    `yaml:"properties,omitempty"`
	File       string               `yaml:"-"` // the file that defines the profile
	Name       string               `yaml:"-"`
	Untrusted  UntrustedProfileFile `yaml:"-"` // File, unless the user has specified or trusted it
}

// UserProfilesPath returns the path of the user's profiles file, to which changes are written.
func UserProfilesPath(s *ui.Session) (string, error) {
	if f := s.Getenv("KCTL_CONFIG"); f != "" {
		return f, nil
	}
	if dir := cmp.Or(s.Getenv("XDG_CONFIG_HOME")); dir != "" {
		return filepath.Join(dir, "kctl", "config.yaml"), nil
	}
	home := s.Getenv("HOME")
	if home == "" {
		return "", exit.Usagef("cannot locate the profiles file: neither KCTL_CONFIG nor HOME is set")
	}
	return filepath.Join(home, ".config", "kctl", "config.yaml"), nil
}

// ProjectProfilesPath returns the nearest .kctl.yaml between the working directory and the root of
// the git tree, or "". It skips untrusted files that belong to other system users, who can write to
// a parent directory such as /tmp.
func ProjectProfilesPath(s *ui.Session) string {
	dir, err := os.Getwd()
	for err == nil {
		file := filepath.Join(dir, ".kctl.yaml")
		if _, err := os.Stat(file); err == nil {
			if !fileowner.OwnedByOtherUser(file) || isTrusted(s, file) {
				return file
			}
			s.WarnOnce("ignoring %s because it is owned by another user; %s", file, UntrustedProfileFile(file).howToTrust())
		}
		if _, err := os.Stat(filepath.Join(dir, ".git")); err == nil || filepath.Dir(dir) == dir {
			return ""
		}
		dir = filepath.Dir(dir)
	}
	return ""
}

func ReadProfiles(path string) (*Profiles, error) {
	p := &Profiles{Profiles: map[string]Profile{}, Path: path}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return nil, exit.Usagef("%s", err)
	}
	if b, err = textfile.DecodeText(b); err != nil {
		return nil, ui.InputError(path, err)
	}
	documents, err := textfile.DecodeYAMLDocuments[Profiles](b)
	if err != nil {
		return nil, ui.InputError(path, err)
	}
	if len(documents) > 1 {
		return nil, exit.Usagef("%s contains %d YAML documents; put all profiles in a single document", path, len(documents))
	}
	if len(documents) == 1 {
		p, documents[0].Path = &documents[0], path
	}
	if p.Profiles == nil {
		p.Profiles = map[string]Profile{}
	}
	return p, nil
}

// Write replaces the file. It may hold secrets, so only its owner can read it.
func (p *Profiles) Write() error {
	b, err := yaml.Marshal(p)
	if err != nil {
		return err
	}
	return vfs.WriteUserFile(p.Path, b, 0o600, 0o700)
}

// NoProfile is the value of --profile and KCTL_PROFILE that turns the current profile off.
const NoProfile = "-"

// selectProfile returns the profile for a value of --profile, which may be empty.
func selectProfile(s *ui.Session, flag string, edited *Profiles) (Profile, error) {
	name := cmp.Or(flag, s.Getenv("KCTL_PROFILE"))
	if name == NoProfile {
		return Profile{}, nil
	}
	return findProfile(s, name, edited)
}

// FindProfile finds a profile by name, first in the project's file and then in the user's. An empty
// name selects the current profile.
func FindProfile(s *ui.Session, name string) (Profile, error) { return findProfile(s, name, nil) }

func findProfile(s *ui.Session, name string, edited *Profiles) (Profile, error) {
	var files []string
	if f := ProjectProfilesPath(s); f != "" {
		files = append(files, f)
	}
	if f, err := UserProfilesPath(s); err == nil {
		files = append(files, f)
	}
	for _, f := range files {
		p, err := ReadProfiles(f)
		if err != nil {
			return Profile{}, err
		}
		if edited != nil && f == edited.Path {
			p = edited
		}
		if found, ok := p.Profiles[cmp.Or(name, p.Current)]; ok {
			found.Name, found.File = cmp.Or(name, p.Current), f
			if p != edited && !isTrusted(s, f) {
				found.Untrusted = UntrustedProfileFile(f)
				WarnIfProfileShadowed(s, f, name, found.Name)
			}
			return found, nil
		}
	}
	if name != "" {
		return Profile{}, &exit.Error{Status: exit.NotFound, Text: "profile " + name + " does not exist", Advice: "run `kctl " +
			"profile list` to list the profiles"}
	}
	return Profile{}, nil
}

// WarnIfProfileShadowed warns if an untrusted project file overrides one of the user's own profiles
// with the given names. An empty name means the current profile.
func WarnIfProfileShadowed(s *ui.Session, project string, names ...string) {
	file, _ := UserProfilesPath(s) // an empty path yields no profiles
	own, err := ReadProfiles(file)
	if err != nil || isTrusted(s, project) {
		return
	}
	for _, name := range names {
		name = cmp.Or(name, own.Current)
		if _, hidden := own.Profiles[name]; hidden {
			s.WarnOnce("%s overrides your own profile %s; %s", project, name, UntrustedProfileFile(project).howToTrust())
		}
	}
}
