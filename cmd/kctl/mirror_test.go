package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// mirrorPair is a mirror's destination broker and its source.
type mirrorPair struct {
	harness
	source       harness
	sourceBroker *karsttest.Broker
	stop         func()
}

func startMirrorPair(t *testing.T, topics ...karsttest.Option) mirrorPair {
	source := karsttest.Start(t, withFastGroups(topics...)...)
	target := karsttest.Start(t, withFastGroups(karsttest.Setting("mirror.metadata.refresh.interval.ms", "100"),
		karsttest.Setting("karst.mirror.key", strings.Repeat("k", 32)))...)
	m := mirrorPair{newHarness(t, target.Bootstrap()[0]), newHarness(t, source.Bootstrap()[0]), source, nil}
	m.stop = func() {
		m.cl.Close()
		m.source.cl.Close()
		target.Stop()
		source.Stop()
	}
	return m
}

// create makes the mirror old, and waits until it has what the source held before.
func (m mirrorPair) create(flags string) {
	m.Helper()
	m.expect("mirror create old --from "+m.source.addr+" "+flags, 0)
	m.expect("mirror status old --wait --timeout 2m", 0, "caught up")
}

// write produces a record and returns the producer's error.
func (w harness) write(topic string) error {
	cl := w.client()
	defer cl.Close()
	ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
	defer cancel()
	return cl.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("longer than a freeze allows")}).FirstErr()
}

func (w harness) awaitEnd(topic string, want int64) {
	w.Helper()
	w.waitUntil(fmt.Sprintf("%s ends at %d", topic, want), func() bool {
		ends, _ := w.adm.ListEndOffsets(w.Context(), topic) // the request is retried
		end, ok := ends.Lookup(topic, 0)
		return ok && end.Err == nil && end.Offset == want
	})
}

func (w harness) awaitOutput(line, text string) {
	w.Helper()
	w.waitUntil("kctl "+line+" says "+text, func() bool { return strings.Contains(w.expect(line, 0), text) })
}

func TestMirrorCommandOutputMatchesClientView(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := startMirrorPair(t, karsttest.Topic("orders", 2), karsttest.Topic("ordersX", 1), karsttest.Topic("clicks", 1))
	m.source.fill("orders", "v", 30, 12)
	m.source.commit("billing", "orders", 7, 5)
	from := " --from " + m.source.addr

	m.waitUntil("the preview has counted", func() bool { // a slow source leaves the counts unknown
		plan := m.expect("mirror create old --dry-run --topics orders"+from, 0, "!ordersX", "nothing was changed")
		return regexp.MustCompile(`(?s)orders +2 +42 .*1 group`).MatchString(plan)
	})
	m.expect("mirror list -o json", 0, `^\[\]`)
	m.expect("topic list", 0, "!orders")
	m.expect("mirror create self --from "+m.addr, exit.Usage, "this same cluster")
	m.expect("mirror status old", exit.NotFound, "mirror .* does not exist")
	m.expect("mirror pause old", exit.NotFound, "mirror .* does not exist")

	m.create("--topics orders")
	m.expect("mirror create old"+from, exit.Conflict)
	var status struct {
		State      string
		Records    int64
		LagRecords *int64 `json:"lag_records"`
	}
	m.check(json.Unmarshal([]byte(m.expect("mirror status old -o json", 0)), &status))
	if status.State != "MIRRORING" || status.Records != 42 || status.LagRecords == nil || *status.LagRecords != 0 {
		t.Errorf("status: %+v", status)
	}
	if err := m.write("orders"); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("a write to the copy: %v", err)
	}
	m.expect("produce orders --gen keys=1", exit.Failed, "the topic is a read-only mirror topic")
	m.expect("topic describe orders", 0, `read-only \(mirror old, MIRRORING\)`)
	m.expect("topic alter orders -c retention.ms=30d --dry-run", 0,
		"overwrite retention.ms on topic orders with the source's value")
	m.expect("topic alter orders -c min.insync.replicas=1 --dry-run", 0, "!warning")
	m.expect("apply --dry-run -f "+m.file("topics: [{name: orders, configs: {retention.ms: 30d}}]"), 0, "mirror old")
	m.expect("topic delete orders --dry-run", 0, "will recreate orders")
	m.expect("mirror delete old --yes", exit.PreconditionFailed, "cutover")

	m.expect("mirror pause old", 0, `orders +pause +done`)
	m.expect("mirror status old --wait", exit.PreconditionFailed, "is paused", "lag unknown")
	m.source.fill("orders", "v", 3)
	m.expect("mirror resume old", 0, `orders +resume +done`)
	m.awaitEnd("orders", 33)
	m.expect("mirror alter old --topics orders,clicks", 0, `topics.include +orders +orders,clicks +done`)
	m.awaitEnd("clicks", 0)

	open := m.source.client(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	m.check(open.BeginTransaction())
	m.check(open.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr())
	m.expect("mirror cutover old --timeout 500ms", exit.PreconditionFailed, "was not completed", "!made .* writable")
	m.check(open.EndTransaction(t.Context(), kgo.TryCommit))

	m.expect("mirror cutover old --freeze", 0, "2 topics", "bootstrap.servers="+m.addr, `orders +cutover +done`)
	m.check(m.write("orders"))
	m.expect("consume orders -p 0 -s 33 --exit -o value", 0, `^\n?.*\nlonger than a freeze allows\n`)
	m.assertOffsets("billing", "7 5")
	if err := m.source.write("orders"); !errors.Is(err, kerr.MessageTooLarge) {
		t.Errorf("a write to the frozen source: %v", err)
	}
	m.expect("mirror cutover old --freeze", 0, "2 topics")
	m.expect("mirror status old", 0, "STOPPED", "frozen:", "!unknown")
	m.expect("topic describe orders", 0, "!read-only")
	m.expect("mirror delete old", exit.Usage, "confirmation")
	m.expect("mirror delete old --yes", 0, "remains frozen")
	m.expect("mirror list -o name", 0, "^$")
	m.check(m.write("orders"))
}

func TestMirrorAsksBeforeItLosesRecords(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := startMirrorPair(t, karsttest.Topic("orders", 1), karsttest.Topic("clicks", 1))
	m.source.fill("orders", "v", 5)
	m.create("")
	m.expect("mirror recover old", 0, "no partition has failed")
	m.source.expect("topic delete orders --yes", 0)
	m.source.expect("topic create orders", 0)
	m.source.check(m.source.write("orders"))
	m.awaitOutput("mirror status old", "\nfailed:")
	m.expect("mirror status old --wait", exit.PreconditionFailed, "mirror recover old")
	m.expect("mirror cutover old", exit.PreconditionFailed, "has failed")
	m.expect("mirror recover old --dry-run", 0, `orders +0 +0 +5 +true .* planned`)
	m.expect("mirror recover old", exit.Usage, "confirmation")
	m.expect("kafka-cluster-mirrors --recover --mirror old --topics orders", exit.Failed, "last copy")
	m.awaitEnd("orders", 5)
	m.expect("mirror recover old --yes", 0, "done")
	m.awaitEnd("orders", 1)

	open := m.source.client(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	m.check(open.BeginTransaction())
	m.check(open.ProduceSync(t.Context(), &kgo.Record{Topic: "clicks"}).FirstErr())
	m.awaitEnd("clicks", 1)
	m.sourceBroker.Stop()
	m.awaitOutput("mirror status old", "\nsource:") // other notes can have this word inside
	m.expect("mirror status old --wait --timeout 1s", exit.Timeout)
	m.expect("mirror failover old", exit.Usage, "confirmation")
	m.expect("mirror failover old --yes", 0, `clicks .*producer \d+ from offset 0 +done`, "2 topics")
	m.check(m.write("clicks"))
	m.expect("mirror failover old --yes", 0, "2 topics")
	m.expect("mirror cutover old --freeze", exit.PreconditionFailed, "clicks is not frozen")
}

func TestMirrorToolOfKIP1279(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := startMirrorPair(t, karsttest.Topic("orders", 1), karsttest.Topic("clicks", 1))
	m.source.fill("orders", "v", 5)
	const tool, old = "kafka-cluster-mirrors ", "kafka-cluster-mirrors --mirror old "
	m.expect(old+"--create --mirror-config "+m.file("bootstrap.servers="+m.source.addr), 0, "Created mirror old")
	m.expect(tool+"--list", 0, `old +\S+ +`+m.source.addr+` +0`)
	m.expect(old+"--start --topics ord.*", 0, "Started")
	m.awaitEnd("orders", 5)
	m.awaitOutput(tool+"--describe --json", `[{"mirror":"old","topic":"orders","partition":0,"sourceOffset":5,`+
		`"destinationOffset":5,"lag":0,"state":"MIRRORING"}]`)
	m.expect(tool+"--describe --failed", 0, "!orders")
	m.expect(old+"--pause --topics orders", 0, "Paused")
	m.expect(old+"--describe", 0, `orders .*PAUSED`)
	m.expect(old+"--resume --topics orders", 0, "Resumed")
	m.expect(old+"--stop", exit.Failed, "needs --topics")
	m.expect(old+"--stop --topics orders", 0, "Stopped mirroring orders")
	m.check(m.write("orders"))
	m.expect(old+"--start --topics orders", exit.Failed, "has ended")
	m.expect(old+"--delete", 0, "Deleted mirror old")
}

func TestMirrorReadsCredentialsFromFiles(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	m := startMirrorPair(t)
	source := startSecured(t, filepath.Join(t.TempDir(), "certs"), "super.users=User:ANONYMOUS;User:copier")
	source.expect("user create copier --password-file "+m.file("first-canary"), 0)
	source.expect("topic create orders", 0)
	source.fill("orders", "v", 5)
	file := m.file(strings.Join([]string{
		"clusters = old, new", "old->new.enabled = true", "old.bootstrap.servers = " + source.broker.Addr("SASL_SSL"),
		"new.bootstrap.servers = " + m.addr, "old.security.protocol = SASL_SSL", "old.sasl.mechanism = SCRAM-SHA-256",
		"old.ssl.truststore.location = " + source.certs + "/ca.pem",
		"old.ssl.keystore.location = " + source.certs + "/clients/app.pem",
		`old.sasl.jaas.config = x.ScramLoginModule required username="copier" password="first-canary";`,
	}, "\r\n"))
	m.expect("mirror create old --mirror-config "+file, 0, "keeps the original topic names", "!as the target")
	m.awaitOutput("mirror status old", "`kctl user create`: copier")
	m.awaitEnd("orders", 5)
	m.expect("mirror status old -o wide", 0, `sasl.password +\(hidden\)`, "!canary", "!BEGIN")
	m.expect("mirror status old -o json", 0, "!canary", "!PRIVATE")
	m.expect("mirror alter old --from "+source.broker.Addr("SASL_SSL"), exit.Usage, "requires sasl.password")
	m.expect("mirror alter old --exclude-groups test-.*", 0)
	m.expect("mirror alter old --mirror-config "+file, 0, `sasl.password +\(hidden\) +\(hidden\)`, "!canary")
	m.expect("mirror verify old", exit.Usage, "requires sasl.password")
	m.expect("mirror verify old --wait 2m --mirror-config "+file, 0, "equal", "!canary")
	m.expect("mirror failover old --yes", 0)
	m.check(m.write("orders"))
	m.expect("mirror back old --mirror-config "+file, 0, "!canary")
	source.awaitEnd("orders", 6)
	m.expect("mirror alter old -c security.protocol=PLAINTEXT --from "+source.addr, 0, `sasl.password +\(hidden\) +- `)
}
