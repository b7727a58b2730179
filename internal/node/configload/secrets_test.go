package configload

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/config"
)

const withProviders = `config.providers=file,dir,env
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.env.param.allowlist.pattern=MY_.*
`

// loadAndPrint returns everything that startup, --dry-run and config validate print for a file.
func loadAndPrint(t *testing.T, text string, o Options) (*LoadedConfig, string, error) {
	o.File, o.Environ = "s.properties", []string{"MY_RACK=Canary-rack", "MY_NUMBER=7", "OTHER=Canary"}
	o.ReadFile = files(map[string]string{"s.properties": text, "/run/all": "key=Canary one\n", "/run/pw": "Canary two\n"})
	l, err := Load(o)
	var out strings.Builder
	fmt.Fprintln(&out, err)
	if l != nil {
		fmt.Fprintln(&out, l.Warnings, l.Entries)
	}
	if err == nil {
		if err := l.Print(&out); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Contains(strings.ToLower(out.String()), "canary") {
		t.Errorf("a secret of\n%s\nis printed:\n%.1500s", text, out.String())
	}
	return l, out.String(), err
}

func TestConfigProvidersResolveTheBrokersSettings(t *testing.T) {
	l, printed, err := loadAndPrint(t, withProviders+`delegation.token.secret.key=${file:/run/all:key}
karst.admin.user=admin
karst.admin.password=<${dir:/run:pw}>
broker.rack=${env:MY_RACK}
`, Options{Sets: []string{"num.partitions=${env:MY_NUMBER}"}, Strict: true})
	if err != nil || len(l.Warnings) > 0 {
		t.Fatal(printed)
	}
	if b := l.Broker; b.DelegationTokens.SecretKey != "Canary one" || b.FirstUsers[0].Password != "<Canary two>" ||
		l.Static["broker.rack"] != "Canary-rack" || l.Static["num.partitions"] != "7" {
		t.Errorf("resolved: %v", l.Static)
	}
	layers := config.Layers{Static: l.Static}
	for _, name := range []string{"broker.rack", "num.partitions"} {
		v, _ := layers.RedactedBrokerValue(name)
		if !v.Null || !v.Option.Sensitive || v.Synonyms[0].Value != "" || !strings.Contains(printed, name+"=[hidden]\n") {
			t.Errorf("%s is described as %+v", name, v)
		}
	}
	if strings.Contains(printed, "provided") {
		t.Errorf("the marks are printed:\n%s", printed)
	}
}

func TestUnresolvedAndInvalidProviderReferencesFailStartup(t *testing.T) {
	for text, want := range map[string]string{
		withProviders + "ssl.key.password=${env:OTHER}":       "does not match the pattern in config.providers.env.param.allowlist.pattern",
		withProviders + "ssl.key.password=${file:/run/all:x}": "property was not found",
		withProviders + "ssl.key.password=${vault:Canary}":    "does not refer to a provider in config.providers",
		withProviders + "ssl.key.password=${Canary}":          "does not refer to a provider in config.providers",
		withProviders + "num.partitions=${env:MY_RACK}":       "Invalid value [hidden]",
		withProviders + "listeners=${env:MY_RACK}":            "listeners",
		"ssl.key.password=${file:/run/all:key}":               "config.providers is not set",
	} {
		if _, printed, err := loadAndPrint(t, text, Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\nwant %q in %.500s", text, want, printed)
		}
	}
}

func TestConfigMistakesNeverPrintSecrets(t *testing.T) {
	const jaas = "listener.name.a.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required"
	const body = "MIGHAgEAMBMGByqGSM49Canary\nCanary+q/3Canary\ncanary==\n"
	for _, text := range []string{
		"ssl.keystore.key=-----BEGIN PRIVATE KEY-----\n" + body + "-----END PRIVATE KEY-----\n",
		"ssl.keystore.key=\n-----BEGIN PRIVATE KEY-----\n" + body,
		"#ssl.keystore.key=-----BEGIN PRIVATE KEY-----\\\nMIGHCanary\\\nCanary-----END PRIVATE KEY-----\n",
		"ssl.keystore.key=-----BEGIN PRIVATE KEY----- \\ \n" + body,
		"ssl.keystore.location=-----BEGIN PRIVATE KEY-----\\nMIGHCanary\\n-----END PRIVATE KEY-----\n",
		"ssl.key.passwordCanary\n", "ssl.key.passwordCanary=1\n", "ssl.key.password-my.canary\n", "ssl.key.paswordCanary\n",
		"zookeeper.ssl.keystore.passwordCanary\n", "delegation.token.secret.keyCanary==\n",
		"ssl.key.pasword=Canary\n", "ssl.key.pasword=\ncanary horse\n", "ssl.key.password=\ncanary=horse\n",
		"ssl.key.password=\nmy.canary\n", "ssl.key.password=\nmy.canary:1\n",
		jaas + "\n  user_a=\"Canary\"\n  user_b=\n\"Canary\";\n",
		jaas + " user_a=\"one\nCanary\" user_b=\"Canary\";\n",
		"num.partitions=3\\\nssl.key.password=Canary\n", "log.dirs=/a,\\\nssl.key.password=Canary\n",
		"broker.rack=a ssl.key.password=Canary\n", "listeners=PLAINTEXT://:1,\\\n" + jaas + " user_a=\"Canary\";\n",
		"sasl.oauthbearer.jwks.endpoint.url=https://me:Canary@127.0.0.1/keys\n",
	} {
		for _, o := range []Options{{}, {Strict: true}, {Embedded: true}} {
			_, _, _ = loadAndPrint(t, text, o) // it checks the output
		}
	}
	for _, set := range []string{"ssl.key.passwordCanary", "ssl.key.password Canary=", "ssl.key.password:Canary"} {
		if _, _, err := loadAndPrint(t, "", Options{Sets: []string{set}}); err == nil {
			t.Errorf("--set %s is accepted", set)
		}
	}
	if _, err := Load(Options{Environ: []string{"KARST_SSL_KEY_PASSWORD_FILE=Canary"}}); err == nil ||
		strings.Contains(err.Error(), "Canary") {
		t.Errorf("a password in place of its file: %v", err)
	}
	_, printed, _ := loadAndPrint(t, "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\n"+body+"num.partitons=3\n", Options{})
	for _, want := range []string{"lines 2-4: not a setting", "num.partitons: no such option, ignored; did you mean"} {
		if !strings.Contains(printed, want) {
			t.Errorf("want %q in %.600s", want, printed)
		}
	}
}
