package configload

import (
	"fmt"
	"strings"
	"testing"
)

// emptyFrom returns the ways in which the value of a setting can be empty.
func emptyFrom(name string) map[string]loadCase {
	const provider = "config.providers=d\nconfig.providers.d.class=" +
		"org.apache.kafka.common.config.provider.DirectoryConfigProvider\n"
	variable := "KARST_" + strings.TrimPrefix(strings.TrimPrefix(variableOf(name), "KAFKA_"), "KARST_")
	return map[string]loadCase{
		"a line":            {file: name + "="},
		"blanks":            {file: name + `=\ \t`},
		"a variable":        {env: variable + "="},
		"a variable's file": {env: variable + "_FILE=/run/empty"},
		"no file":           {env: variable + "_FILE="},
		"a provider":        {file: provider + name + "=${d:/run:empty}"},
	}
}

func TestEmptyValueDoesNotSilentlyDisableProtection(t *testing.T) {
	const (
		store    = "karst.store=s3://acme"
		cluster  = "karst.bootstrap=true"
		tls      = "listeners=SSL://127.0.0.1:9093\nssl.keystore.location=/k\n"
		mutual   = tls + "ssl.client.auth=required\n"
		trusting = mutual + "ssl.truststore.location=/ca\n"
		oauth    = "listeners=SASL_PLAINTEXT://127.0.0.1:9092\nsasl.enabled.mechanisms=OAUTHBEARER\n" +
			"karst.sasl.oauthbearer.unsecured=true\n"
	)
	for _, p := range []struct {
		name, others, effect string
		onlyVariables        bool // an empty line is no valid value, or selects nothing
	}{
		{"karst.store.key", store, "does not encrypt the data", false},
		{"karst.store.sse", store, "encryption is not requested", false},
		{"karst.notify.url", store, "no alerts are sent", false},
		{"karst.notify.heartbeat.url", store, "no monitoring heartbeat", false},
		{"karst.topic.protected", "", "no topic is protected", false},
		{"karst.topic.min.replication.factor", "", "any replication factor", true},
		{"karst.topic.max.partitions", "", "any number of partitions", true},
		{"karst.backup", store, "no backups", true},
		{"authorizer.class.name", "listeners=SASL_PLAINTEXT://127.0.0.1:9092", "ACLs are not enforced", false},
		{"authorizer.class.name", "super.users=User:a", "ACLs are not enforced", false},
		{"listeners", "", "without TLS or authentication", true},
		{"listener.security.protocol.map", "", "without TLS or authentication", true},
		{"ssl.client.auth", tls, "certificates are not required", true},
		{"ssl.principal.mapping.rules", trusting, "full certificate subject", true},
		{"sasl.enabled.mechanisms", "listeners=SASL_PLAINTEXT://127.0.0.1:9092", "PLAIN and SCRAM", true},
		{"connections.max.reauth.ms", oauth, "re-authenticate", true},
		{"ssl.truststore.location", mutual, "any CA", false},
		{"listener.name.ssl.ssl.truststore.location", mutual, "any CA", false},
		{"ssl.truststore.certificates", mutual, "any CA", true},
		{"karst.ssl.crl.location", trusting, "revoked client certificates", false},
		{"karst.gossip.key.file", cluster, "gossip is not encrypted", false},
		{"karst.cluster.tls.cert", cluster, "without TLS", false},
		{
			"karst.cluster.tls.crl", "karst.cluster.tls.cert=/c\nkarst.cluster.tls.key=/k\nkarst.cluster.tls.ca=/a",
			"revoked broker certificates", false,
		},
		{"karst.sasl.oauthbearer.groups.claim.name", oauth, "Deny ACLs for user groups", true},
		{"karst.sasl.oauthbearer.max.lifetime.ms", oauth, "any lifetime", true},
		{"karst.sasl.oauthbearer.truststore.location", oauth, "any CA", false},
		{"karst.http.passwords", oauth, "accept passwords", true},
		{"config.providers.e.param.allowed.paths", "", "can read any file", true},
		{"config.providers.e.param.allowlist.pattern", "", "can read any file", true},
	} {
		for source, c := range emptyFrom(p.name) {
			if p.onlyVariables && source != "a variable" {
				continue
			}
			t.Run(p.name+"/"+source, func(t *testing.T) {
				c.file += "\n" + p.others
				c.env += " KARST_DATA=/d"
				messages := []string{p.name + ": the value from", p.effect, "karst.allow.empty=" + p.name}
				founds, upgraded, allowed := c, c, c
				founds.wantErr = messages
				upgraded.dirs, upgraded.warned = "/d/raft", messages
				allowed.file += "\nkarst.allow.empty=" + p.name
				for c, findings := range map[*loadCase]int{&founds: 0, &upgraded: 1, &allowed: 0} {
					c.check(t, c.options(t))
					if l, err := Load(c.options(t)); err == nil && len(l.Broker.Outdated) != findings {
						t.Errorf("findings: %v, want %d", l.Broker.Outdated, findings)
					}
				}
			})
		}
	}
}

func TestSyntaxMistakesInSettingsAreReported(t *testing.T) {
	const commented = "karst.store=s3://acme\nkarst.store.region=eu # Frankfurt"
	const admin = "karst.admin.user=a\nkarst.admin.password="
	runCases(t, []loadCase{
		{name: "comment", file: commented, wantErr: []string{"write karst.store.region=eu "}},
		{name: "quotes", file: `karst.cluster.name="shop"`, wantErr: []string{"write karst.cluster.name=shop"}},
		{name: "unresolved", file: "karst.http.hosts=${HOST}", wantErr: []string{"${HOST} is not expanded"}},
		{name: "users", file: "super.users=User:a;User:b # ops", wantErr: []string{"a comment"}},
		{name: "own syntax", file: "super.users=User:a;\nssl.principal.mapping.rules=RULE:^CN=(?<n>.{2,})$/${n}/"},
		{
			name: "ran before", file: commented, env: "KARST_DATA=/d", dirs: "/d/raft",
			warned: []string{"a comment"},
		},
		{name: "password", file: admin + "${PASSWORD}", wantErr: []string{"was not substituted"}},
		{name: "Kubernetes", env: "KAFKA_DELEGATION_TOKEN_SECRET_KEY=$(KEY)", wantErr: []string{"was not substituted"}},
		{name: "quoted password", file: admin + `"hunter2"`, warned: []string{"part of the secret"}},
		{name: "a dollar", file: admin + "$ecret"},
	})
	if _, err := Load(Options{EmptyFileName: true, host: testHost()}); !strings.Contains(fmt.Sprint(err), "--config") {
		t.Errorf("an empty --config: %v", err)
	}
}

func TestSecretFileIsReadInCommonTextEncodings(t *testing.T) {
	from := func(variable, content string) (*LoadedConfig, error) {
		return Load(Options{
			Environ: []string{variable + "=/f"}, ReadFile: files(map[string]string{"/f": content}), Embedded: true,
			host: testHost(),
		})
	}
	for _, content := range []string{"pw", "\ufeffpw\r\n", "\xff\xfep\x00w\x00\r\x00\n\x00"} {
		l, err := from("KARST_SSL_KEYSTORE_PASSWORD_FILE", content)
		if err != nil || l.Static["ssl.keystore.password"] != "pw" {
			t.Errorf("%q: %+v, %v", content, l, err)
		}
	}
	l, err := from("KARST_DELEGATION_TOKEN_SECRET_KEY_FILE", "\ufeffkey\n")
	if err != nil || l.Broker.DelegationTokens.SecretKey != "\ufeffkey" || len(l.Broker.Outdated) != 1 {
		t.Errorf("the key of existing tokens must stay, with a finding: %+v, %v", l, err)
	}
}

func TestHarmlessEmptyValueIsAccepted(t *testing.T) {
	key := "karst.store.key=" + strings.Repeat("01", 32)
	runCases(t, []loadCase{
		{name: "no store", file: "karst.store.key="},
		{name: "nobody logs in", file: "authorizer.class.name=\nssl.truststore.location=\nkarst.gossip.key.file="},
		{name: "a variable overrides nothing", file: "karst.store=s3://acme\n" + key, env: "KARST_STORE_KEY="},
	})
}

func TestEmptySecretIsNotShownAsHidden(t *testing.T) {
	for source, c := range emptyFrom("karst.store.key") {
		l, err := Load(c.options(t))
		if err != nil {
			t.Fatal(source, err)
		}
		shown := fmt.Sprint(printed(t, l), l.Entries)
		if strings.Contains(shown, "store.key="+hidden) || strings.Contains(shown, "store.key "+hidden) {
			t.Errorf("%s: %s", source, shown)
		}
	}
}
