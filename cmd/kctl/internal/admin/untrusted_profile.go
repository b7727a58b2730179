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

// UntrustedProfileFile is the path of a .kctl.yaml that kctl has discovered, and that the user has
// not declared trusted. It is empty if no such file affects the connection.
//
// The file may have come with a cloned repository. It can choose the address, turn TLS off, and
// specify any file or variable as the password. A connection that it configures may therefore use
// only the secrets in the file's own directory. Every authentication method calls
// CheckSecretAllowed when it reads a secret, so a secret that is set but not used causes no error.
// Trust stores and the passwords of key and trust stores need no check, because they are never sent
// to a peer.
type UntrustedProfileFile string

// CheckSecretAllowed returns an error unless a connection that f configures may use a secret with
// these origins.
func (f UntrustedProfileFile) CheckSecretAllowed(secret string, origins ...ui.ValueOrigin) error {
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

func (f UntrustedProfileFile) howToTrust() string {
	return "if you trust the file, set KCTL_TRUST=" + humanize.ShellQuote(string(f))
}

// contains reports whether a path leads to a file in f's directory or below. That excludes .git, where
// git keeps the user's access tokens.
func (f UntrustedProfileFile) contains(path string) bool {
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

// isTrusted reports whether a file is listed in KCTL_TRUST or is the user's own profiles file.
func isTrusted(s *ui.Session, file string) bool {
	own, _ := UserProfilesPath(s) // there may be none
	info, err := os.Stat(file)
	return err == nil && slices.ContainsFunc(append(filepath.SplitList(s.Getenv("KCTL_TRUST")), own),
		func(named string) bool {
			other, err := os.Stat(named)
			return err == nil && os.SameFile(info, other)
		})
}

// UntrustedProfileFileInUse returns the untrusted file that configures a command's connection, if
// any. It does not connect.
func UntrustedProfileFileInUse(s *ui.Session, c *cli.Context) (UntrustedProfileFile, error) {
	p, err := LoadProperties(s, c)
	if err != nil {
		return "", err
	}
	t, err := ChooseTargetCluster(s, c, p)
	return t.untrusted, err
}

// profileSetsSecurity reports whether a TLS or SASL setting comes from the profile. Such a setting,
// for example a token endpoint, can leak a secret even if the user has chosen the brokers.
func (p *Properties) profileSetsSecurity() bool {
	for written := range p.profile.Properties {
		if name := CanonicalPropertyName(written); name != clientauth.SettingBootstrapServers &&
			clientauth.IsConnectionSetting(name) && p.origins[name] == nil {
			return true
		}
	}
	return false
}

// literal returns the value of a property that is itself a secret, after checking its origin.
func (p *Properties) literal(name string) (string, error) {
	if p.Values[name] == "" {
		return "", nil
	}
	if err := p.checkSecret(name, p.origins[name]...); err != nil {
		return "", err
	}
	return p.Values[name], nil
}

// checkSecret is CheckSecretAllowed for a property. It allows the properties that only serve to
// verify the broker or to open a key store.
func (p *Properties) checkSecret(name string, origins ...ui.ValueOrigin) error {
	if slices.Contains(trustProperties, name) || strings.HasPrefix(name, "ssl.") && strings.HasSuffix(name, ".password") {
		return nil
	}
	return p.untrusted.CheckSecretAllowed(name, origins...)
}

// readFile reads the file that a property names.
func (p *Properties) readFile(name, file string) ([]byte, error) {
	if _, err := os.Stat(file); err == nil { // otherwise the read reports the error
		if err := p.checkSecret(name, ui.FileOrigin(file)); err != nil {
			return nil, err
		}
	}
	data, err := ui.ReadFile(p.interrupt, file)
	if err != nil {
		return nil, exit.Usagef("%s: %s", name, err)
	}
	return data, nil
}
