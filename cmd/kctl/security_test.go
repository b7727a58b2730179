package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst"
	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
)

// securedBroker is a broker with an authorizer. Its harness uses the PLAINTEXT listener, on which
// every client is a super user.
type securedBroker struct {
	harness
	broker *karst.Broker
	certs  string // directory
	log    string // file
}

// startSecured takes further settings as NAME=VALUE.
func startSecured(t *testing.T, certs string, more ...string) securedBroker {
	must(t, "", "cluster", "certs", "127.0.0.1", "--client", "app", "--dir", certs)
	values := map[string]string{
		"listeners":                        "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0",
		"ssl.keystore.location":            certs + "/127.0.0.1/listener.pem",
		"ssl.truststore.location":          certs + "/ca.pem",
		"ssl.client.auth":                  "required",
		"sasl.enabled.mechanisms":          "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
		"karst.sasl.oauthbearer.unsecured": "true",
		"authorizer.class.name":            "karst",
		"super.users":                      "User:ANONYMOUS;User:CN=app",
		"delegation.token.secret.key":      "key",
		"group.initial.rebalance.delay.ms": "0",
		"offsets.topic.num.partitions":     "1",
	}
	for _, setting := range more {
		name, value, _ := strings.Cut(setting, "=")
		values[name] = value
	}
	w := harness{T: t}
	log, err := os.Create(w.file(""))
	w.check(err)
	logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	b, err := karst.New(karst.Config{InMemory: values["karst.data"] == "", Settings: values, Logger: logger})
	w.check(err)
	w.check(b.Start(t.Context()))
	t.Cleanup(func() { w.check(errors.Join(b.Shutdown(context.Background()), log.Close())) })
	return securedBroker{newHarness(t, b.Addr()), b, certs, log.Name()}
}

// on returns a harness whose commands use a listener with the given client properties.
func (s securedBroker) on(listener string, properties ...string) harness {
	text := "security.protocol=" + listener + "\nssl.ca.location=" + s.certs + "/ca.pem\n" + strings.Join(properties, "\n")
	addr := s.broker.Addr(listener)
	if addr == "" { // a client would fall back to the default port
		s.Fatal("the broker has no listener " + listener)
	}
	return harness{T: s.T, addr: addr, config: s.file(text)}
}

func (s securedBroker) as(user, password string) harness {
	return s.on("SASL_SSL", "sasl.mechanism=SCRAM-SHA-256", "sasl.username="+user, "sasl.password="+password)
}

// assertAuthenticates checks with another client which of SCRAM-SHA-256 and SCRAM-SHA-512 accept a
// password.
func (s securedBroker) assertAuthenticates(user, password string, want ...bool) {
	s.Helper()
	auth, w := scram.Auth{User: user, Pass: password}, s.on("SASL_PLAINTEXT")
	for i, m := range []sasl.Mechanism{auth.AsSha256Mechanism(), auth.AsSha512Mechanism()} {
		err := w.client(kgo.SASL(m)).Ping(s.Context())
		if want[i] && err != nil || !want[i] && !errors.Is(err, kerr.SaslAuthenticationFailed) {
			s.Errorf("%s with %s by %s: %v", user, password, m.Name(), err)
		}
	}
}

func (w harness) assertACLs(want ...string) {
	w.Helper()
	results, err := w.adm.DescribeACLs(w.Context(),
		kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).Allow().AllowHosts().Deny().DenyHosts().Operations())
	w.check(err)
	var got []string
	for _, r := range results {
		for _, d := range r.Described {
			got = append(got, fmt.Sprintf("%s %s %s %s %s %s %s", d.Type, d.Pattern, d.Name, d.Permission, d.Principal, d.Host, d.Operation))
		}
	}
	w.assertEqual(got, want)
}

func (w harness) assertQuotas(want ...string) {
	w.Helper()
	quotas, err := w.adm.DescribeClientQuotas(w.Context(), false, nil)
	w.check(err)
	var got []string
	for _, q := range quotas {
		slices.SortFunc(q.Entity, func(a, b kadm.ClientQuotaEntityComponent) int { return strings.Compare(b.Type, a.Type) })
		for _, v := range q.Values {
			got = append(got, fmt.Sprintf("%s %s=%g", q.Entity, v.Key, v.Value))
		}
	}
	w.assertEqual(got, want)
}

func (w harness) assertEqual(got, want []string) {
	w.Helper()
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		w.Errorf("the cluster has %q, want %q", got, want)
	}
}

func TestUserCommands(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.expect("user create app", exit.Usage, "not a terminal")
	s.expect("user create app hunter2", exit.Usage, "!hunter2")
	s.expect("user create app --password-file "+s.file("\n"), exit.Usage, "empty")
	s.expect("user create app --password-file "+s.file("a\nb"), exit.Usage, "multiple lines")
	s.expect("user create app --generate --password-file "+s.file("in use"), exit.Conflict, "exists")
	s.expect("user create app --generate --iterations 10", exit.Usage, "4096")
	s.expect("user create app --generate --dry-run", 0, "planned")
	s.expect("user set-password app --generate", exit.NotFound)

	s.expect("user create app --iterations 5000 --password-file "+s.file("\ufefffirst ü\r\n"), 0, "done", "!first")
	s.expect("user create app --generate", exit.Conflict)
	s.expect("user create app --generate --if-not-exists", 0, "unchanged +-")
	s.assertAuthenticates("app", "first ü", true, true)
	second := strings.TrimSpace(s.expect("user set-password app --generate --mechanism scram-sha-512 -o go={{.password}}", 0))
	s.assertAuthenticates("app", second, true, true)
	s.expect("user list -o jsonl", 0, `^{"user":"app","mechanisms":{"SCRAM-SHA-256":5000,"SCRAM-SHA-512":5000}}\n$`)
	s.as("app", second).expect("user list", exit.Denied, "is missing a cluster ACL")

	s.expect("user delete app", exit.Usage, "--yes")
	s.expect("acl create --allow app --role admin", 0)
	s.as("app", second).expect("user delete app --yes", 0, "done")
	s.assertAuthenticates("app", second, false, false)
	s.expect("user delete app --yes", exit.NotFound)

	const alter = "kafka-configs --alter --user bob "
	s.expect(alter+"--add-config SCRAM-SHA-256=[iterations=8192,password=a,b=c],SCRAM-SHA-512=[password=other]", 0, "for user bob")
	s.assertAuthenticates("bob", "a,b=c", true, false)
	s.expect(alter+"--delete-config SCRAM-SHA-512", 0)
	s.expect("kafka-configs --describe --entity-type users", 0,
		"^SCRAM credential configs for user-principal 'bob' are SCRAM-SHA-256=iterations=8192\n$")
	for _, wrong := range []string{"SCRAM-SHA256=[password=hunter2]", "SCRAM-SHA-256=[hunter2]", "SCRAM-SHA-256=[password=hunter2],a=1"} {
		s.expect(alter+"--add-config "+wrong, 1, "!hunter2")
	}
}

func TestUsersCanBeCreatedBeforeFirstStartup(t *testing.T) {
	data := t.TempDir()
	must(t, "one", "user", "create", "root", "--data", data, "--admin", "--password-file", "-")
	settings := harness{T: t}.file("karst.data=" + data)
	must(t, "", "kafka-storage", "format", "-t", "4L6g3nShT-eMCtK--X86sw", "-c", settings,
		"--add-scram", `SCRAM-SHA-256=[name="app",password="t,w]o"]`, "-S", "SCRAM-SHA-512=[name=app,salt=c2FsdA==,password=three]")
	s := startSecured(t, t.TempDir(), "karst.data="+data)
	s.assertAuthenticates("app", "t,w]o", true, false)
	s.assertAuthenticates("app", "three", false, true)
	s.as("root", "one").expect("user list -o name", 0, "^app\nroot\n$")
	s.as("app", "t,w]o").expect("user list", exit.Denied)
}

// An empty or misspelled flag never widens an ACL.
func TestACLCommands(t *testing.T) {
	s := startSecured(t, t.TempDir())
	for flags, want := range map[string]string{
		"--op read --topic t":                             "--allow",
		"--allow a --topic t":                             "--op",
		"--allow a --op read":                             "missing a resource",
		"--allow a --op reed --topic t":                   "unknown operation",
		"--allow a --op write --group g":                  "none of the specified operations",
		"--allow a --op read,write --group g":             "Write does not apply to any",
		"--allow a --role admin --topic=":                 "--topic is empty",
		"--allow a --op read --topic t --host=":           "host is empty",
		"--deny a --op read --topic t --host example.com": "not an IP address",
		"--deny a --op read --topic *-eu":                 "only allowed at the end",
		"--deny a* --op read --topic t":                   "complete user name",
	} {
		s.expect("acl create "+flags, exit.Usage, want)
	}
	s.expect("acl create --allow app --role admin --dry-run", 0, "planned")
	s.assertACLs()
	s.expect("acl create --allow app --op write --topic a*", 0, "PREFIXED .* done")
	s.expect("acl create --allow user:app --op write --topic a --prefix", 0, "unchanged")
	s.expect("acl create --principal app --role consumer --topic ab --group *", 0)
	s.expect("acl create --deny CN=x,O=y --deny * --op all --topic * --host 10.0.0.0/8", 0)
	s.expect("acl check app write topic:ab", 0, "true +Allow User:app .*PREFIXED:a")
	s.expect("acl check app write topic:ab from 10.1.1.1", exit.Denied, `false +Deny User:\*`)
	s.expect("acl check app write topic:b", exit.Denied, "no ACL allows it")
	s.expect("acl check ANONYMOUS alter cluster", 0, "super.users")
	s.expect("acl list --topic ac", 0, "PREFIXED", "Deny", "!Read")

	s.expect("acl delete --yes", exit.Usage)
	s.expect("acl delete --deny app --yes", exit.NotFound)
	s.expect("acl delete --principal app", exit.Usage, "--yes")
	s.expect("acl delete --principal app --dry-run", 0, "planned")
	s.expect("acl delete --principal * --yes", 0, "done")
	s.expect("acl delete --topic ab --yes", 0, "Read", "Describe")
	s.assertACLs("TOPIC PREFIXED a ALLOW User:app * WRITE", "GROUP LITERAL * ALLOW User:app * READ",
		"TOPIC LITERAL * DENY User:CN=x,O=y 10.0.0.0/8 ALL")
}

func TestACLsOfGroups(t *testing.T) {
	const idle, check = "including Deny ACLs, are not enforced", "acl check ann read topic:payroll --member-of staff"
	s := startSecured(t, t.TempDir())
	s.expect("acl create --allow Group:staff --op read --topic *", 0, idle)
	s.expect("kafka-acls --add --deny-principal Group:contractors --topic payroll", 0, idle)
	s.expect("acl list", 0, idle)
	s.expect("acl create --allow ann --op read --topic t", 0, "!warning")
	s.expect(check, exit.Denied, idle)

	s = startSecured(t, t.TempDir(), "karst.sasl.oauthbearer.groups.claim.name=groups")
	s.expect("acl create --allow Group:staff --op read --topic *", 0, "!"+idle)
	s.expect("acl create --deny Group:contractors --op all --topic payroll", 0, "!"+idle)
	s.expect("acl create --deny group:interns --op all --topic payroll", 0, "will never match")
	s.expect("acl create --deny Groups:interns --op all --topic payroll", 0, "will never match")
	s.expect(check+" --member-of Group:contractors -o json", exit.Denied, `"group": ?"Group:contractors"`)
	s.expect(check, 0, "true +Allow Group:staff", "!warning")
	s.expect("acl check Group:staff read topic:payroll", 0, "true +Allow Group:staff")
	s.expect(check+" --member-of=", exit.Usage)
	s.expect(check+",contractors", exit.Usage, "repeat the flag")
	s.expect("acl create --deny \ufeffann --op all --topic payroll", 0, `does not match "User:ann"`)
	s.expect("acl check \ufeffann read topic:t", exit.Denied, `does not match "User:ann"`)
}

func TestKafkaACLsTool(t *testing.T) {
	s := startSecured(t, t.TempDir())
	const (
		pattern = "ResourcePattern(resourceType=TOPIC, name=a-, patternType=PREFIXED)"
		entry   = "(principal=User:a, host=192.0.2.7, operation=ALTER_CONFIGS, permissionType=ALLOW)"
		rule    = " --allow-principal User:a --operation AlterConfigs --topic a- --resource-pattern-type prefixed"
	)
	for _, c := range [][2]string{
		{"--add --allow-host 192.0.2.7" + rule, "Adding ACLs for resource `" + pattern + "`: \n \t" + entry + "\n\n"},
		{"--add --allow-host 192.0.2.7" + rule, "Acl (pattern=" + pattern + ", entry=" + entry + ") already exists.\n"},
		{"--remove --force" + rule, "warning: nothing was removed from Topic a- for User:a: the principal still has " +
			"1 ACL with a different operation, host or permission; specify the same options as when adding the ACLs, " +
			"such as --producer or --operation\n"},
		{"--list --topic a-eu --resource-pattern-type match", "Current ACLs for resource `" + pattern + "`:\n\t" + entry + "\n\n"},
		{"--list --topic a-", ""},
		{"--list --principal User:b", "ACLs for principal `User:b`\n"},
		{"--remove --force --topic a-eu --resource-pattern-type match", ""},
	} {
		s.expect("kafka-acls "+c[0], 0, "^"+regexp.QuoteMeta(c[1])+"$")
	}
	s.expect("kafka-acls --authorizer-properties zookeeper.connect=zk:2181 --list", 1, "use --bootstrap-server")
	s.expect("kafka-acls --add --allow-principal User:a --operation Write --group g", 1, "GROUP only supports")
	s.expect("kafka-acls --add --allow-principal User:a --producer --idempotent --consumer --topic t --group g --transactional-id x", 0)
	s.expect("kafka-acls --remove --group g", 1, "--force")
	must(t, "n\n", s.argv("kafka-acls --remove --group g")...)
	must(t, "y\n", s.argv("kafka-acls --remove --allow-principal User:a --producer --topic t")...)
	s.assertACLs("TOPIC LITERAL t ALLOW User:a * READ", "GROUP LITERAL g ALLOW User:a * READ",
		"TRANSACTIONAL_ID LITERAL x ALLOW User:a * WRITE", "TRANSACTIONAL_ID LITERAL x ALLOW User:a * DESCRIBE",
		"CLUSTER LITERAL kafka-cluster ALLOW User:a * IDEMPOTENT_WRITE")
}

func TestQuotaCommands(t *testing.T) {
	w := startSingleBroker(t)
	for _, wrong := range []string{"produce=1", "--user a produce=0", "--user a mutation=5MiB", "--user a speed=1", "--ip ::1 produce=1"} {
		w.expect("quota set "+wrong, exit.Usage)
	}
	w.expect("quota set --user b produce=1 --dry-run", 0, "planned")
	w.expect("quota set --user a produce=2KiB/s consume=10000000 request=50% mutation=30/m", 0, "2.0 KiB/s +done")
	w.expect("quota set --user a --default-client-id request=5", 0)
	w.expect("quota set --default-ip connections=9000", 0)
	w.expect("quota list --user a", 0, "user=a,client-id=<default> +request_percentage +5%", "!ip=")
	w.expect("quota delete --user a request", 0, "50% +done")
	w.expect("quota delete --user a request", exit.NotFound)
	w.expect("kafka-configs --describe --entity-type users", 0,
		"^Quota configs for user-principal 'a' are consumer_byte_rate=1.0E7, controller_mutation_rate=0.5, producer_byte_rate=2048.0\n$")
	w.expect("quota delete --user a", 0)

	const alter = "kafka-configs --alter --entity-type users "
	w.expect(alter+"--add-config producer_byte_rate=1", 1, "entity-name or default")
	w.expect(alter+"--entity-name a --delete-config producer_byte_rate", 1, "Invalid config")
	w.expect(alter+"--entity-default --entity-type clients --entity-name c --add-config producer_byte_rate=7", 0, "default config for users")
	w.assertQuotas("{user=a, client-id=<default>} request_percentage=5", "{ip=<default>} connection_creation_rate=9000",
		"{user=<default>, client-id=c} producer_byte_rate=7")
}

func TestTokenCommands(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.expect("topic create a b", 0)
	s.expect("token create", exit.Denied, "authenticate with a password")
	s.expect("acl create --allow job --op read --topic a", 0)
	w := s.on("SSL", "ssl.keystore.location="+s.certs+"/clients/app.pem")
	created := strings.Fields(w.expect(`token create --owner job --renewer CN=app -o go={{.id}}\t{{.password}}`, 0))
	id, password := created[0], created[1]
	job := s.on("SASL_SSL", "sasl.mechanism=SCRAM-SHA-512",
		fmt.Sprintf(`sasl.jaas.config=ScramLoginModule required username=%q password=%q tokenauth="true";`, id, password))
	job.expect("topic list -o name", 0, "^a\n$")
	before := w.expect("token list -o wide", 0, id+" +User:job +User:CN=app +User:CN=app", "!"+regexp.QuoteMeta(password))
	expires := strings.TrimSpace(w.expect("token renew --for 2h -o go={{.expires}} "+id, 0))
	w.expect("token list", 0, expires)
	if strings.Contains(before, expires) {
		t.Errorf("the renewal left the expiry at %s", expires)
	}
	w.expect("kafka-delegation-tokens --describe", 0, "Total number of tokens : 1\nTOKENID", regexp.QuoteMeta(id+" "+password))
	w.expect("kafka-delegation-tokens --renew --renew-time-period -1 --hmac "+password, 0, "Completed renew")
	w.expect("token expire "+id, 0)
	job.expect("topic list", exit.Denied)
	w.expect("token renew "+id, exit.NotFound)
	w.expect("kafka-delegation-tokens --expire --expiry-time-period -1 --hmac "+password, 1, "NOT_FOUND")
}

// kctl authenticates with every mechanism, and on failure identifies the incorrect setting.
func TestEverySASLMechanismAuthenticates(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.expect("topic create a b", 0)
	s.expect("user create app --password-file "+s.file("pw"), 0)
	s.expect("acl create --allow app --op read --topic a", 0)
	encode := base64.RawURLEncoding.EncodeToString
	token := encode([]byte(`{"alg":"none"}`)) + "." + encode(fmt.Appendf(nil, `{"sub":"app","exp":%d}`, time.Now().Unix()+3600)) + "."
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if id, secret, _ := r.BasicAuth(); id != "app" || secret != "pw" || r.FormValue("scope") != "kafka" {
			http.Error(w, r.FormValue("client_secret"), http.StatusUnauthorized)
			return
		}
		fmt.Fprintf(w, `{"access_token":%q}`, token)
	}))
	defer issuer.Close()
	const password, oauth = "\nsasl.username=app\nsasl.password=pw", "OAUTHBEARER\nsasl.oauthbearer."
	endpoint := oauth + "token.endpoint.url=" + issuer.URL + "\n"
	for _, auth := range []string{
		"PLAIN" + password, "SCRAM-SHA-256" + password, "SCRAM-SHA-512" + password,
		oauth + "token=" + token, oauth + "token.endpoint.url=file://" + s.file(token),
		endpoint + "sasl.jaas.config=M required clientId=app clientSecret=pw scope=kafka;",
		endpoint + "sasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=pw\nsasl.oauthbearer.scope=kafka",
		"OAUTHBEARER\nsasl.jaas.config=M required unsecuredLoginStringClaim_sub=app;",
	} {
		s.on("SASL_SSL", "sasl.mechanism="+auth).expect("topic list -o name", 0, "^a\n$")
	}
	for _, c := range []struct {
		w      harness
		status int
		want   string
	}{
		{s.as("app", "hunter2"), exit.Denied, "check the user name"},
		{s.on("SASL_SSL", "sasl.mechanism="+oauth+"token=hunter2"), exit.Denied, "invalid_token"},
		{s.on("SASL_SSL", "sasl.mechanism="+endpoint+"sasl.jaas.config=M required clientId=a clientSecret=hunter2;"), exit.Denied, "401"},
		{s.on("SSL", "ssl.ca.location="+s.certs+"/cluster-ca.pem"), exit.Timeout, "-X ssl.ca.location"},
		{s.on("SSL", "ssl.server.name=other"), exit.Timeout, "must include both the bootstrap host"},
		{s.on("SSL"), exit.Timeout, "client certificate"},
		{s.on("SSL", "security.protocol=PLAINTEXT"), exit.Timeout, "with security.protocol=PLAINTEXT"},
		{s.on("SASL_SSL", "security.protocol=SSL"), exit.Timeout, "with security.protocol=SSL"},
	} {
		c.w.expect("topic list", c.status, c.want, "!hunter2")
	}
	s.as("app", "hunter2").expect("cluster status", exit.Denied, "check the user name")
}

// A user with the usual permissions on one topic and one group has none on the cluster, and may not
// read settings.
func TestCommandsNeedOnlyMinimalPermissions(t *testing.T) {
	testkit.Slow(t)
	s := startSecured(t, t.TempDir())
	s.expect("topic create b", 0)
	s.expect("user create app --password-file "+s.file("pw"), 0)
	s.expect("acl create --allow app --role producer,consumer --topic a* --group g", 0)
	s.expect("acl create --allow app --op describe --topic b", 0)
	s.fill("b", "v", 1)
	app, input := s.as("app", "pw"), " --file "+s.file("hello\n")
	app.expect("topic create a", 0)
	app.expect("produce a"+input, 0)
	app.expect("consume a -s start --exit", 0, "hello")
	app.expect("consume a -g g -s start -n 1", 0, "hello")
	app.expect("topic describe a", 0, "configs: unknown: .*DescribeConfigs")
	app.expect("topic describe a --configs", 0, "configs: unknown")
	app.expect("topic list -o wide", 0)
	app.expect("partition list a", 0)
	app.expect("group describe g", 0)
	app.expect("group list -o name", 0, "^g\n$")
	app.expect("group reset g --to start --yes", 0)
	app.expect("check lag g", 0, "lag=1;")
	for _, line := range []string{
		"produce b" + input, "produce c" + input, "consume b -s start --exit", "consume b -g g -s start", "consume c", "consume a -g other",
		"topic describe c", "topic create c", "topic delete a --yes", "topic delete c --yes --if-exists", "config get topic a",
		"group describe other", "group delete g --yes", "cluster status", "cluster health", "broker drain 1", "doctor", "acl list", "quota list",
	} {
		app.expect(line, exit.Denied, "user is (not authorized for|missing a cluster ACL)")
	}
	app.expect("kafka-console-consumer --topic b --group g --from-beginning", 1, "TopicAuthorization|TOPIC_AUTHORIZATION")
	app.expect("acl check app write topic:a", exit.Failed, "Describe permission on the cluster")
	app.expect("schema register b-value -f "+s.file(`"int"`), exit.Denied)

	s.commit("other", "b", 0)
	s.expect("acl create --allow app --op describe --cluster", 0) // it lists all groups
	app.expect("group list -o name", 0, "^g\nwarning: the list omits 1 group .* other")
}

func TestCertificatesAreIssuedAndChecked(t *testing.T) {
	s := startSecured(t, t.TempDir())
	s.on("SSL").expect("check cert", 0, `^OK: "CN=127.0.0.1" .* days_left=730`)
	s.on("SSL").expect("check cert --warn 800d", checkcmd.ExitWarning, "WARNING")
	s.on("SSL", "ssl.server.name=other").expect("check cert", checkcmd.ExitCritical)
	s.expect("check cert", checkcmd.ExitUnknown, "TLS handshake failed")
	s.expect("check cert "+s.file("text"), checkcmd.ExitUnknown)

	shared := func() string {
		return fileText(t, s.certs+"/ca.pem") + fileText(t, s.certs+"/cluster-ca.pem") + fileText(t, s.certs+"/gossip.key")
	}
	before := shared()
	must(t, "", "cluster", "certs", "127.0.0.1", "--valid", "2d", "--dir", s.certs)
	files := s.certs + "/ca.pem " + s.certs + "/127.0.0.1/cluster.pem"
	s.expect("check cert "+files, 0, "cluster.pem expires")
	s.expect("check cert --warn 30d "+files, checkcmd.ExitCritical, "cluster.pem expires")
	for _, name := range []string{"ca.key", "cluster-ca.key", "gossip.key", "127.0.0.1/listener.pem", "clients/app.pem"} {
		if info, err := os.Stat(filepath.Join(s.certs, name)); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	s.check(os.Remove(s.certs + "/cluster-ca.key"))
	for host, want := range map[string]int{"k1:9092": exit.Usage, "../k1": exit.Usage, "0.0.0.0": exit.Usage, "k1": exit.PreconditionFailed} {
		if _, stderr, status := execute(t, "", "cluster", "certs", host, "--dir", s.certs); status != want {
			t.Errorf("%s: status %d, %s", host, status, stderr)
		}
	}
	if shared() != before {
		t.Error("a later run replaced an authority or the gossip key")
	}
}
