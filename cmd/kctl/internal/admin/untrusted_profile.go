package admin

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/humanize"
)

// UntrustedFile is the path of a .kctl.yaml that kctl has found, and that the user has not declared
// trusted. It is empty where no such file has a say.
//
// The file may have come with a cloned repository. It can choose the address, turn TLS off, and name
// any file or variable as the password. So a connection that it steers gets only the secrets in its
// own directory. Every kind of login asks CheckSecret at the place where it takes a secret, so a secret
// that is set but not used stops nothing. Trust stores and the passwords of stores need no
// admission, because no peer learns them.
type UntrustedFile string

// CheckSecret returns an error unless a connection that f steers may use a secret with these origins.
func (f UntrustedFile) CheckSecret(secret string, origins ...ui.Origin) error {
	for _, o := range origins {
		if f != "" && (!o.IsFile || !f.contains(o.Name)) {
			return &exit.Error{
				Status: exit.Usage, Advice: f.howToTrust(),
				Text: fmt.Sprintf("the untrusted file %s configures this connection, so secrets must be stored in "+
					"that file's directory; however, %s comes from %s", f, secret, o.Name),
			}
		}
	}
	return nil
}

func (f UntrustedFile) howToTrust() string {
	return "if you trust the file, set KCTL_TRUST=" + humanize.ShellQuote(string(f))
}

// contains reports whether a path leads to a file in f's directory or below. That excludes .git, where
// git keeps the user's access tokens.
func (f UntrustedFile) contains(path string) bool {
	if !filepath.IsAbs(path) {
		here, err := os.Getwd()
		if err != nil {
			return false
		}
		path = here + string(filepath.Separator) + path // Join would drop a symbolic link before ".."
	}
	project, errProject := filepath.EvalSymlinks(filepath.Dir(string(f)))
	path, errPath := filepath.EvalSymlinks(path)
	below, err := filepath.Rel(project, path)
	return errProject == nil && errPath == nil && err == nil && filepath.IsLocal(below) &&
		!slices.Contains(strings.Split(strings.ToLower(below), string(filepath.Separator)), ".git")
}

// isTrusted reports whether the user has named a file, in KCTL_TRUST or as the user's own profiles.
func isTrusted(s *ui.Session, file string) bool {
	own, _ := UserProfilesPath(s) // there may be none
	info, err := os.Stat(file)
	return err == nil && slices.ContainsFunc(append(filepath.SplitList(s.Getenv("KCTL_TRUST")), own),
		func(named string) bool {
			other, err := os.Stat(named)
			return err == nil && os.SameFile(info, other)
		})
}

// UntrustedFileInUse returns the found file that steers a command's connection, without connecting.
func UntrustedFileInUse(s *ui.Session, c *cli.Context) (UntrustedFile, error) {
	p, err := LoadProperties(s, c)
	if err != nil {
		return "", err
	}
	t, err := ChooseTarget(s, c, p)
	return t.untrusted, err
}

// profileSetsSecurity reports whether a setting of TLS or SASL comes from the profile. Such a
// setting can give a secret away although the user has chosen the brokers, as a token endpoint does.
func (p *Properties) profileSetsSecurity() bool {
	for written := range p.profile.Properties {
		if name := PropertyName(written); name != clientauth.Bootstrap && clientauth.IsSetting(name) && p.origins[name] == nil {
			return true
		}
	}
	return false
}

// literal returns a property whose value is itself a secret.
func (p *Properties) literal(name string) (string, error) {
	if p.Values[name] == "" {
		return "", nil
	}
	if err := p.checkSecret(name, p.origins[name]...); err != nil {
		return "", err
	}
	return p.Values[name], nil
}

// checkSecret is CheckSecret for a property. It lets pass those that only serve to check the broker, or to open
// a key store.
func (p *Properties) checkSecret(name string, origins ...ui.Origin) error {
	if slices.Contains(trustProperties, name) || strings.HasPrefix(name, "ssl.") && strings.HasSuffix(name, ".password") {
		return nil
	}
	return p.untrusted.CheckSecret(name, origins...)
}

// readFile reads the file that a property names.
func (p *Properties) readFile(name, file string) ([]byte, error) {
	if _, err := os.Stat(file); err == nil { // otherwise the read says what is wrong
		if err := p.checkSecret(name, ui.FromFile(file)); err != nil {
			return nil, err
		}
	}
	data, err := ui.ReadFile(p.interrupt, file)
	if err != nil {
		return nil, exit.Usagef("%s: %s", name, err)
	}
	return data, nil
}
