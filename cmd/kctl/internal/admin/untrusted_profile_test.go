package admin

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/testkit"
)

// resolveOnly is a command that resolves the settings and secrets of a connection, but does not
// connect.
var resolveOnly = clitest.CommandTree(func(s *ui.Session) *cli.Command {
	return &cli.Command{Name: "settle", Flags: ConnectionFlags(), Action: func(c *cli.Context) error {
		l, err := clientFromFlags(s, c)
		if err == nil {
			s.Info("%s", l.ClusterLabel)
		}
		return err
	}}
})

// enterProject creates a home directory that contains a project, whose current profile prod has the
// given properties, and returns the environment. The home directory and the project have secrets
// with the same names.
func enterProject(t *testing.T, properties string) map[string]string {
	home := t.TempDir()
	project, p := filepath.Join(home, "p"), Profile{Bootstrap: []string{"project.invalid:1"}}
	p.Properties = map[string]string{}
	for pair := range strings.FieldsSeq(properties) {
		name, value, _ := strings.Cut(pair, "=")
		p.Properties[name] = strings.ReplaceAll(value, "~", " ")
	}
	file := Profiles{Current: "prod", Profiles: map[string]Profile{"prod": p}, Path: project + "/.kctl.yaml"}
	errs := []error{file.Write(), os.Symlink("../pw", project+"/link"), os.Symlink("../p2", project+"/dir")}
	for _, dir := range []string{home, project, project + "2", project + "/.git"} {
		errs = append(errs, os.MkdirAll(dir, 0o700))
		for name, text := range map[string]string{
			"pw": "hunter2", "client": "sasl.password=hunter2", "at": "sasl.password=@hunter2",
			"provided": "config.providers=env\nsasl.password=${env:PW}\n" +
				"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
			".java.login.config": `KafkaClient { x.PlainLoginModule required username="u" password="hunter2"; };`,
		} {
			errs = append(errs, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
	}
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	t.Chdir(project)
	return map[string]string{"HOME": home, "PW": "hunter2"}
}

func TestUntrustedFileCanUseOnlySecretsInItsProject(t *testing.T) {
	const (
		plain = "security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN "
		user  = plain + "sasl.username=u "
		oauth = "security.protocol=SASL_PLAINTEXT sasl.mechanism=OAUTHBEARER sasl.oauthbearer."
		own   = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=u -X sasl.password=@../pw"
		ssl   = "security.protocol=SSL "
	)
	for _, tt := range []struct{ profile, flags, variable, rejected string }{
		{profile: user + "sasl.password=hunter2"},
		{profile: user + "sasl.password=@pw", variable: "KCTL_SASL_USERNAME=me"},
		{profile: user, flags: "-X sasl.password=@pw"},
		{profile: user, flags: "--command-config client"},
		{variable: "KCTL_SASL_PASSWORD=hunter2"},
		{profile: "client.id=x " + plain, flags: own + " -b own.invalid:1"},
		{flags: own, variable: "KCTL_BOOTSTRAP_SERVERS=own.invalid:1"},

		{flags: own, rejected: "../pw"},
		{flags: own + " --profile prod", rejected: "../pw"},
		{profile: "metadata.broker.list=other.invalid:1", flags: own, rejected: "../pw"},
		{profile: "enable.ssl.certificate.verification=false", flags: own + " -b own.invalid:1", rejected: "../pw"},
		{profile: user + "sasl.password=@../p2/pw", rejected: "../p2/pw"},
		{profile: user + "sasl.password=@link", rejected: "link"},
		{profile: user + "sasl.password=@dir/../pw", rejected: "dir/../pw"},
		{profile: user + "sasl.password=@.git/pw", rejected: ".git/pw"},
		{profile: user + "sasl.password=env:PW", rejected: "variable PW"},
		{profile: plain + "sasl.username=@../pw sasl.password=x", rejected: "sasl.username"},
		{profile: user, variable: "KCTL_SASL_PASSWORD=hunter2", rejected: "KCTL_SASL_PASSWORD"},
		{profile: user, flags: "-X sasl.password=hunter2", rejected: "from the command line"},
		{profile: user, variable: "KCTL_COMMAND_CONFIG=../client", rejected: "../client"},
		{profile: user, flags: "--command-config ../at", rejected: "../at"},
		{profile: user, flags: "--command-config provided", rejected: "variable PW"},
		{profile: plain, rejected: ".java.login.config"},
		{profile: plain, variable: "KCTL_SASL_JAAS_CONFIG=x required username=u password=hunter2;", rejected: "JAAS"},
		{profile: oauth + "token=env:PW", rejected: "variable PW"},
		{profile: oauth + "token.endpoint.url=file:../pw", rejected: "../pw"},
		{
			profile:  oauth + "token.endpoint.url=none sasl.oauthbearer.client.id=c sasl.oauthbearer.client.secret=env:PW",
			rejected: "variable PW",
		},
		{
			profile:  oauth + `token.endpoint.url=none sasl.jaas.config=x~required~ssl.keystore.location="../pw";`,
			rejected: "../pw",
		},
		{profile: ssl + "ssl.keystore.location=../pw", rejected: "../pw"},
		{profile: ssl + "ssl.certificate.location=pw ssl.key.location=../pw", rejected: "../pw"},
		{profile: ssl + "ssl.certificate.location=pw", variable: "KCTL_SSL_KEY_PEM=hunter2", rejected: "KEY_PEM"},
	} {
		env := enterProject(t, tt.profile)
		name, value, _ := strings.Cut(tt.variable, "=")
		env[name], env["KCTL_TRUST"] = value, "pw"
		_, said, status := resolveOnly.Run(t, env, "settle "+tt.flags)
		rejected := status == exit.Usage && strings.Contains(said, "KCTL_TRUST=") && strings.Contains(said, tt.rejected)
		if tt.rejected == "" && status != exit.OK || tt.rejected != "" && !rejected || strings.Contains(said, "hunter2") {
			t.Errorf("%+v: status %d: %s", tt, status, said)
		}
		env["KCTL_TRUST"] += string(filepath.ListSeparator) + env["HOME"] + "/p/.kctl.yaml"
		if _, said, _ := resolveOnly.Run(t, env, "settle "+tt.flags); strings.Contains(said, "KCTL_TRUST") {
			t.Errorf("%+v, trusted: %s", tt, said)
		}
	}
}

func TestUntrustedFileThatShadowsAProfileWarns(t *testing.T) {
	env := enterProject(t, "")
	env["KCTL_CONFIG"] = "../own.yaml"
	p := Profile{Bootstrap: []string{"own.invalid:1"}}
	own := Profiles{Current: "dev", Profiles: map[string]Profile{"dev": p, "prod": p}, Path: env["KCTL_CONFIG"]}
	if err := own.Write(); err != nil {
		t.Fatal(err)
	}
	for flags, want := range map[string]int{"": 2, "--profile prod": 1, "--profile dev": 0} {
		if _, said, _ := resolveOnly.Run(t, env, "settle "+flags); strings.Count(said, "overrides your own profile") != want {
			t.Errorf("%q: %s", flags, said)
		}
	}
}

func TestAnotherUsersFileIsIgnoredUnlessTrusted(t *testing.T) {
	testkit.NeedsRoot(t)
	env := enterProject(t, "")
	if err := os.Chown(".kctl.yaml", 12345, 12345); err != nil {
		t.Fatal(err)
	}
	for trust, ignored := range map[string]bool{"": true, ".kctl.yaml": false} {
		env["KCTL_TRUST"] = trust
		_, said, _ := resolveOnly.Run(t, env, "settle")
		if strings.Contains(said, "another user") != ignored || strings.Contains(said, "project.invalid") == ignored {
			t.Errorf("KCTL_TRUST=%s: %s", trust, said)
		}
	}
}
