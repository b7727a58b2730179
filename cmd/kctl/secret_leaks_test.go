package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"software.sslmate.com/src/go-pkcs12"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/testkit"
)

// canary is part of every secret in these tests.
const canary = "Canary7"

func assertNoCanary(t *testing.T, source, text string) {
	t.Helper()
	for line := range strings.Lines(text) {
		if strings.Contains(strings.ToLower(line), strings.ToLower(canary)) {
			t.Errorf("%s shows a secret: %.300q", source, line)
		}
	}
}

// TestErrorsForInvalidSettingsRevealNoSecrets covers the messages about settings that are broken, misspelled or given twice.
func TestErrorsForInvalidSettingsRevealNoSecrets(t *testing.T) {
	w := harness{T: t}
	lines := []string{
		"ssl.keystore.pasword=" + canary, "SSL.KEY.PASSWORD=" + canary, "config.providers.vault.param.token=" + canary,
		`ssl.key.password=\u` + canary,
		"listener.name.sasl_plaintext.plain.sasl.jaas.config=PlainLoginModule required user_a=\"" + canary,
		"sasl.jaas.config=PlainLoginModule required\n  user_a=\"" + canary + "\";", // the backslash is missing
	}
	for _, o := range config.Options(config.ScopeBroker) {
		if o.Sensitive {
			lines = append(lines, fmt.Sprintf("%s=%s1\n%[1]s=%[2]s2\nlistener.name.ssl.%[1]s=%[2]s3", o.Name, canary))
		}
	}
	for _, line := range lines {
		for _, listeners := range []string{"SASL_PLAINTEXT", "SSL"} {
			file := w.file("listeners=" + listeners + "://127.0.0.1:0\n" + line)
			for _, command := range []string{"config validate -o json ", "serve --dry-run --config "} {
				stdout, stderr, _ := execute(t, "", strings.Fields(command+file)...)
				assertNoCanary(t, command, stdout+stderr)
			}
		}
	}
}

// TestPasswordsAppearNowhere passes secrets to a broker in every supported way, uses them in
// successful and failing operations, and searches all output for them.
func TestPasswordsAppearNowhere(t *testing.T) {
	testkit.Slow(t)
	w, data, dir := harness{T: t}, t.TempDir(), t.TempDir()
	must(t, "", "cluster", "certs", "127.0.0.1", "--dir", dir)
	pair, err := certs.ReadKeyPair([]byte(fileText(t, dir+"/127.0.0.1/listener.pem")), "", "")
	w.check(err)
	store, err := pkcs12.Modern2023.Encode(pair.PrivateKey, pair.Leaf, nil, canary)
	w.check(err)
	const jaas = "listener.name.sasl_ssl.plain.sasl.jaas.config"
	s := startSecured(t, dir, "karst.data="+data, "ssl.keystore.location="+w.file(string(store)), "ssl.keystore.password="+canary,
		"delegation.token.secret.key="+canary, "karst.admin.user=root", "karst.admin.password="+canary,
		jaas+`=org.apache.kafka.common.security.plain.PlainLoginModule required user_a="`+canary+`";`)
	const hidden = "!" + canary
	s.expect("user create app --password-file "+w.file(canary), 0, hidden)
	s.expect("kafka-configs --alter --user bob --add-config SCRAM-SHA-512=[password="+canary+"]", 0, hidden)
	for _, auth := range []string{"PLAIN\nsasl.username=a", "PLAIN\nsasl.username=app", "SCRAM-SHA-512\nsasl.username=root"} {
		s.on("SASL_SSL", "sasl.mechanism="+auth).expect("topic list -X sasl.password="+canary, 0, hidden, "visible to other users")
		s.on("SASL_SSL", "sasl.mechanism="+auth).expect("topic list -X sasl.password=not"+canary, exit.Denied, hidden)
	}
	s.on("SASL_SSL", "sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.token="+canary).expect("topic list", exit.Denied, hidden)
	token := strings.TrimSpace(s.as("root", canary).expect("token create -o go={{.password}}", 0))
	w.check(fs.WalkDir(os.DirFS(data), ".", func(path string, d fs.DirEntry, err error) error {
		if text, err := os.ReadFile(filepath.Join(data, path)); err == nil { // not directories or files that were renamed meanwhile
			assertNoCanary(t, path, string(text))
		}
		return err
	}))

	// The metadata log stores the secrets that are set at run time.
	const key = "listener.name.ssl.ssl.keystore.password"
	s.expect("config set broker 1 "+key+"="+canary, 0, hidden)
	manifest := w.file("configs:\n- resource: broker 1\n  set: {" + key + ": " + canary + "}")
	s.expect("apply -f "+manifest+" -o json", 0, key, hidden)
	s.expect("kafka-configs --describe --broker 1 --all", 0, "ssl.keystore.password=null sensitive=true", hidden)
	for _, line := range []string{
		"config set broker 1 " + key + "=wrong" + canary, "config set broker 1 " + jaas + "=" + canary + " -o json",
		"config set cluster delegation.token.secret.key=" + canary, "config get broker 1 -o json", "config unset broker 1 " + key,
		"doctor -o json", "cluster status -o json", "user list -o json", "topic list -X sasl.password:" + canary,
	} {
		stdout, stderr, _ := execute(t, "", s.argv(line)...)
		assertNoCanary(t, line, stdout+stderr)
	}
	metrics, err := s.broker.Metrics().Gather()
	w.check(cmp.Or(err, s.broker.Shutdown(t.Context())))
	for source, text := range map[string]string{
		"metrics": fmt.Sprint(metrics), "log": fileText(t, s.log), "audit": fileText(t, data+"/audit.log"),
	} {
		if !strings.Contains(text, "SASL_SSL") {
			t.Errorf("the %s does not mention the logins", source)
		}
		assertNoCanary(t, source, strings.ReplaceAll(text, token, canary))
	}
}
