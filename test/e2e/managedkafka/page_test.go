// Package managedkafka follows docs/migration.md with fakes of managed Kafka services as the
// source.
package managedkafka

import (
	"cmp"
	"context"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/testkit/managedkafka"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

// service is a row of the page's table.
type service struct {
	name            string
	imitation       managedkafka.Service
	mechanism, user string
	schemasTopic    bool   // its registry keeps _schemas in the cluster
	missing         string // a pattern for one of the preview's lines
}

var services = []service{
	{"Amazon MSK Serverless", managedkafka.MSKServerless, "AWS_MSK_IAM", "mirror", false, "ACL"},
	{"Confluent Cloud", managedkafka.Confluent, "PLAIN", "mirror", false, "kctl schema copy"},
	{"Azure Event Hubs", managedkafka.EventHubs, "PLAIN", "$ConnectionString", false, "--groups"},
	{"Redpanda", managedkafka.Redpanda, "SCRAM-SHA-512", "mirror", true, "RedpandaRole"},
	{"Aiven", managedkafka.Aiven, "SCRAM-SHA-512", "mirror", true, `shop\\`},
}

// migration plays a user who follows the page, with a managed source cluster and a Karst cluster.
type migration struct {
	*testing.T
	service
	iam           *managedkafka.IAM
	home          string
	source, karst *proc.Broker
	registry      string // the URL without credentials; empty for the source's own
	orders        int    // how many have been written
}

func TestMigrationGuideWithEachFakeService(t *testing.T) {
	testkit.Slow(t)
	text, err := os.ReadFile("../../../docs/migration.md")
	if err != nil {
		t.Fatal(err)
	}
	page, _, _ := strings.Cut(string(text), "\n## Import a stopped broker\n")
	// The page requires these changes if the source needs authentication.
	const authFlag = "--mirror-config source.properties"
	page = strings.NewReplacer("--from kafka1:9092,kafka2:9092", authFlag, "k1:9092", "$KARST",
		"mirror verify old", "mirror verify old "+authFlag, "mirror back old", "mirror back old "+authFlag,
		"mirror delete old", "mirror delete old --yes").Replace(page)
	for _, s := range services {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			startMigration(t, s).follow(page)
		})
	}
}

// commandsOfRow returns the commands in the last two cells of the service's row.
func (m *migration) commandsOfRow(page string) (prepare, cutOver string) {
	cells := regexp.MustCompile(`\n\| ` + m.name + ` \|.*\|(.*)\|(.*)\|\n`).FindStringSubmatch(page)
	if cells == nil {
		m.Fatal("the table has no such row")
	}
	commands := func(cell string) string {
		return strings.ReplaceAll(strings.Join(regexp.MustCompile("`kctl .*?`").FindAllString(cell, -1), "\n"), "`", "")
	}
	return commands(cells[1]), commands(cells[2])
}

func (m *migration) follow(page string) {
	prepare, ownCutOver := m.commandsOfRow(page)
	billing := m.startBilling()
	takeSchemas, moved := "kctl schema adopt", false
	for _, found := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(page, -1) {
		block := strings.TrimSpace(found[1])
		switch has := func(text string) bool { return strings.Contains(block, text) }; {
		case has("mirror create") && has("--dry-run"):
			m.wantMatch(m.sh(block), "missing: .*"+m.missing)
		case has("mirror create"):
			m.sh(block + "\n" + prepare)
		case has("schema copy") && m.schemasTopic:
		case has("schema copy"):
			takeSchemas = block
			m.wantMatch(m.sh(block), "status +done")
		case has("--freeze --dry-run") && ownCutOver != "":
			m.wantMatch(m.sh(block+" || echo status $?"), "(?s)freez.*status 7")
		case strings.HasSuffix(block, "--freeze"):
			m.writeOrders("at_source") // a new version, after the registry was first copied
			m.read(billing, 2)
			billing.Close()
			m.sh(cmp.Or(ownCutOver, block) + "\n" + takeSchemas)
			m.checkMigrated()
			moved = true
		case has("mirror back"):
			if m.schemasTopic { // as the page says for a source that is Karst
				m.sh("at_source schema release")
			}
			m.sh(block)
			m.wantEqual(5, 2)
		default:
			m.sh(block)
		}
	}
	if !moved {
		m.Fatal("the page has no cut-over")
	}
}

// checkMigrated compares the clusters, and lets the clients continue in Karst.
func (m *migration) checkMigrated() {
	m.wantEqual(4, 1)
	m.wantMatch(m.sh("kctl schema config orders-value"), "FULL")
	m.karst.Stop() // the gap above the source's four ids must survive a restart
	m.karst.Start()
	m.writeOrders("kctl")
	m.wantMatch(m.sh("kctl schema list orders-value"), `\b10005\b`)
	const decode = "kctl consume orders --decode -o value 2>/dev/null "
	var want string
	for id := range m.orders {
		want += fmt.Sprintf(`{"id":%d,"f%d":0}`+"\n", id, id/3*3)
	}
	m.wantMatch(m.sh(decode+"-s start --exit"), "^"+regexp.QuoteMeta(want)+"$")
	m.wantMatch(m.sh(decode+"-g billing -n 1"), `^{"id":4,`)
	m.wantMatch(m.sh(decode+"-g nightly -n 1"), `^{"id":1,`)
}

// wantEqual compares the records with their offsets, and the offsets of both groups.
func (m *migration) wantEqual(billing, nightly int) {
	show := func(b *proc.Broker) string {
		text := m.sh(`kctl consume orders -s start --exit -f '%o %v\n' 2>/dev/null -b ` + b.Addr + " | cat -v")
		adm, err := kadm.NewOptClient(kgo.SeedBrokers(b.Addr))
		m.check(err)
		defer adm.Close()
		for _, group := range []string{"billing", "nightly"} {
			offsets, err := groupoffsets.Fetch(m.Context(), adm, group)
			m.check(err)
			text += fmt.Sprintln(group, offsets["orders"][0].At)
		}
		return text
	}
	here, there := show(m.karst), show(m.source)
	if here != there || !strings.HasSuffix(here, fmt.Sprintf("billing %d\nnightly %d\n", billing, nightly)) {
		m.Fatalf("Karst has\n%s\nand the source has\n%s", here, there)
	}
}

// writeOrders registers another version of the schema, and writes three records with it.
func (m *migration) writeOrders(kctl string) {
	m.sh(fmt.Sprintf(`echo '{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},
		{"name":"f%d","type":"int","default":0}]}' | %s schema register orders-value -f -
		printf '{"id":%%d}\n' {%[1]d..%[3]d} | %[2]s produce orders --value-schema latest`, m.orders, kctl, m.orders+2))
	m.orders += 3
}

// startBilling returns a consumer that stays in its group until the cutover.
func (m *migration) startBilling() *kgo.Client {
	cl, err := kgo.NewClient(kgo.SeedBrokers(m.source.Addr), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"),
		kgo.DisableAutoCommit())
	m.check(err)
	m.Cleanup(cl.Close)
	m.read(cl, 2)
	return cl
}

func (m *migration) read(cl *kgo.Client, records int) {
	ctx, cancel := context.WithTimeout(m.Context(), 2*time.Minute)
	defer cancel()
	for range records {
		fetches := cl.PollRecords(ctx, 1)
		m.check(fetches.Err())
		m.check(cl.CommitRecords(ctx, fetches.Records()...))
	}
}

func startMigration(t *testing.T, s service) *migration {
	m := &migration{T: t, service: s, home: t.TempDir(), iam: managedkafka.StartIAM(t)}
	o := proc.Options{Env: m.iam.Env(), Settings: []string{
		"offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0", "authorizer.class.name=karst",
		"super.users=User:ANONYMOUS;User:" + s.user, "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
		"karst.mirror.key=" + strings.Repeat("k", 32), "mirror.metadata.refresh.interval.ms=500",
	}}
	m.source, m.karst = proc.New(t, o), proc.New(t, o)
	saslAddr := proc.FreeAddrs(t)[0]
	m.source.Listeners = "PLAINTEXT://" + m.source.Addr + ",SASL_PLAINTEXT://" + saslAddr
	authFlag := "sasl.username=" + s.user + "\nsasl.password=canary"
	if s.mechanism == "AWS_MSK_IAM" { // the fake checks these credentials itself
		s.imitation.IAM, saslAddr = m.iam, m.source.Addr
		authFlag = "sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;"
	}
	managedAddr := managedkafka.StartProxy(t, saslAddr, s.imitation).Addr
	m.karst.AddSettings("karst.mirror.aws.allowed.hosts=" + managedAddr)
	m.source.Start()
	m.karst.Start()
	m.write("source.properties", "bootstrap.servers="+managedAddr, "security.protocol=SASL_PLAINTEXT",
		"sasl.mechanism="+s.mechanism, authFlag)
	if !s.schemasTopic {
		m.startRegistry()
	}
	m.sh(`echo canary | at_source user create '` + s.user + `' --password-file -
		at_source topic create orders shop.carts -p 1
		at_source acl create --allow app --op read --topic orders --topic shop.carts
		at_source acl create --deny RedpandaRole:interns --op read --topic orders
		echo '"string"' | at_source schema register shop.carts-value -f -
		at_source schema config orders-value --compatibility FULL`)
	m.writeOrders("at_source")
	m.writeOrders("at_source")
	m.sh("at_source consume orders -g nightly -s start -n 1; at_source schema delete orders-value --version 1 --yes")
	return m
}

// startRegistry starts a schema registry outside the cluster, behind TLS and a password.
func (m *migration) startRegistry() {
	b := proc.New(m.T, proc.Options{})
	b.Start()
	inner := &url.URL{Scheme: "http", Host: b.HTTP, Path: "/registry"}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(inner)
		r.Out.Header.Del("Authorization")
	}}
	front := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "key" || password != "canary" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	m.Cleanup(front.Close)
	m.registry = inner.String()
	m.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})))
	m.write("registry.properties", "schema.registry.url="+front.URL, "basic.auth.credentials.source=USER_INFO",
		"basic.auth.user.info=key:canary", "schema.registry.ssl.truststore.location=ca.pem")
}

func (m *migration) write(name string, lines ...string) {
	m.check(os.WriteFile(filepath.Join(m.home, name), []byte(strings.Join(lines, "\n")), 0o600))
}

func (m *migration) sh(script string) string {
	m.Helper()
	const prelude = `set -eo pipefail
		kctl() { "$KCTL" "$@"; }
		at_source() { KCTL_BOOTSTRAP_SERVER=$SOURCE KCTL_REGISTRY=$REGISTRY "$KCTL" "$@"; }
		`
	ctx, cancel := context.WithTimeout(m.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", prelude+script)
	cmd.Dir, cmd.WaitDelay = m.home, time.Second
	cmd.Env = append(m.iam.Env(), "PATH="+os.Getenv("PATH"), "KCTL="+proc.Binary(m.T), "KCTL_TIMEOUT=2m",
		"KARST="+m.karst.Addr, "KCTL_BOOTSTRAP_SERVER="+m.karst.Addr, "SOURCE="+m.source.Addr, "REGISTRY="+m.registry)
	out, err := cmd.CombinedOutput()
	m.Logf("%s\n%s", script, out)
	m.check(err)
	if strings.Contains(string(out), "canary") {
		m.Error("a password was printed")
	}
	return string(out)
}

func (m *migration) wantMatch(text, pattern string) {
	m.Helper()
	if !regexp.MustCompile(pattern).MatchString(text) {
		m.Errorf("that does not match %s", pattern)
	}
}

func (m *migration) check(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}
