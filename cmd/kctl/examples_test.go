package main

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/karsttest"
)

// These patterns classify the examples by what they need.
var (
	// These examples bind the default ports, signal processes, or need brokers that reload the
	// files of `cluster certs`, so they are tested with the server.
	runsServer = regexp.MustCompile(`^kctl (serve|cluster rotate|kafka-server-st(art|op))\b`)
	// These examples run against one broker with TLS and an authorizer.
	needsSecurity = regexp.MustCompile(`^kctl (user|acl|quota|token|check cert|kafka-acls|kafka-delegation-tokens) `)
	// These examples run against a broker of their own, with another one as the source.
	needsSource = regexp.MustCompile(`^kctl (mirror|kafka-cluster-mirrors) `)
	// These examples run against a broker of their own, with an object store.
	needsStore = regexp.MustCompile(`^kctl (backup|store) `)
	// These examples run until the user presses Ctrl-C.
	runsLong = regexp.MustCompile(`--follow|--watch|group watch|bench (produce|e2e|tail)|console-consumer.*--group`)
	// These examples remove topics, records or offsets that later examples need.
	destroys = regexp.MustCompile(`topic (create|delete|undelete|trim|add-partitions) orders|group delete|apply|--create --topic|delete-records|reassign.*--(yes|execute)`)
	// These examples have a documented exit status that reports a finding.
	findings = map[string]int{"notify test": exit.Unhealthy, "--detailed-exitcode": exit.ChangesPending, "kctl doctor": exit.Unhealthy}
)

// interrupted is prepended to an example that runs until the user presses Ctrl-C.
const interrupted = "export CTRL_C=1\n"

// examplePrelude defines stubs for the programs and shells that may be missing on a test machine.
const examplePrelude = `set -eo pipefail
kctl() { kctl-typed "$@"; }
man() { grep -c '^\.TH'; }
Out-String() { cat; }
Invoke-Expression() { grep -c Register-ArgumentCompleter; }
fpath=(. .)
`

// TestHelpExamplesRun takes the examples from each command's --help and runs them in bash against
// three brokers. Only addresses and absolute paths are replaced, by those of the test.
// testdata/examples.txtar has the files that the examples refer to.
func TestHelpExamplesRun(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	e := newExamples(t)
	for _, p := range leafPaths(testTree(), nil) {
		_, printed, _ := strings.Cut(must(t, "", append(p.names, "--help")...), cmdline.ExamplesHeading+"\n")
		printed, _, _ = strings.Cut(printed, "\n"+cmdline.DetailsHeading+"\n")
		lines := regexp.MustCompile(`\S(.*\\\n)*.*`).FindAllString(printed, -1)
		if _, want := cmdline.SplitDescription(p.leaf); len(lines) != len(want) {
			t.Fatalf("kctl %s prints %d of %d examples", p.names, len(lines), len(want))
		}
		for _, line := range lines {
			if !runsServer.MatchString(line) {
				e.try(line)
			}
		}
	}
}

// examples is a cluster and a working directory with the resources that the examples refer to.
type examples struct {
	harness
	cluster    *karsttest.Cluster
	secure     harness
	mirror     mirrorPair
	stored     harness
	backupName string // the name of a backup of stored
	https      string // the address of secure's HTTP port
	tokenID    string
	dir        string
	stale      bool // topics and groups must be recreated
}

func newExamples(t *testing.T) *examples {
	e := &examples{T: t, dir: t.TempDir()}
	archive, err := txtar.ParseFile("testdata/examples.txtar")
	e.check(err)
	e.check(txtar.Write(archive, e.dir))
	e.check(os.CopyFS(filepath.Join(e.dir, "var/lib/kafka"), os.DirFS(kafkaLogDir(t))))
	e.stoppedBroker("karst-data")
	e.stoppedBroker("var/lib/karst")
	e.startCluster()
	s := startSecured(t, filepath.Join(e.dir, "certs"), "karst.http.addr=https://127.0.0.1:0")
	e.https = s.broker.HTTPAddr()
	e.secure = s.on("SSL", "ssl.keystore.location="+s.certs+"/clients/app.pem")
	e.tokenID = strings.TrimSpace(e.secure.expect("token create -o name", 0))
	return e
}

func (e *examples) stoppedBroker(dir string) {
	dir = filepath.Join(e.dir, dir)
	e.check(os.RemoveAll(dir))
	b := karsttest.Start(e.T, karsttest.OnDisk(dir), karsttest.Topic("orders", 1))
	newHarness(e.T, b.Bootstrap()[0]).fill("orders", "v", 200)
	b.Stop()
}

func (e *examples) startCluster() {
	if e.cluster != nil {
		e.cluster.Stop()
	}
	e.cluster = karsttest.StartCluster(e.T, 3, withFastGroups(karsttest.Setting("karst.http.addr", "127.0.0.1:0"),
		karsttest.Setting("karst.console", "true"),                              // opens /registry
		karsttest.Setting("transaction.partition.verification.enable", "false"), // for a transaction that hangs
		karsttest.Setting("share.coordinator.state.topic.num.partitions", "1"),
		karsttest.Setting("share.coordinator.state.topic.replication.factor", "2"),
		karsttest.Setting("default.replication.factor", "1"), karsttest.Setting("offsets.topic.replication.factor", "2"))...)
	e.harness, e.stale = newHarness(e.T, e.cluster.Bootstrap()[0]), true
}

func (e *examples) restore() {
	e.expect("topic delete orders payments test-1 --if-exists --yes", 0)
	e.expect("topic create orders payments test-1 --assignments 0:1,2;1:2,3", 0)
	e.cl.Close()
	e.harness, e.stale = newHarness(e.T, e.addr), false // the old client knows the old topic ids
	e.fill("orders", "refund", 1000, 1000)
	e.commit("billing", "orders", 1000, 1000)
}

// arrange sets up the state that an example needs, and returns a function that undoes it.
func (e *examples) arrange(line string) (undo func()) {
	const healthy = "cluster health --wait --timeout 1m"
	has := func(pattern string) bool { return regexp.MustCompile(pattern).MatchString(line) }
	switch {
	case needsSource.MatchString(line):
		return e.arrangeMirror(has)
	case needsStore.MatchString(line):
		return e.arrangeStore(has)
	case has(`^kctl schema `):
		return e.arrangeSchemas(has)
	case has(`topic create orders|--create --topic orders`):
		e.expect("topic delete orders --yes", 0)
	case has(`topic undelete`):
		e.expect("config set broker default karst.delete.grace=1d", 0)
		e.expect("topic delete orders --yes", 0)
		return func() { e.expect("config unset broker default karst.delete.grace", 0) }
	case has(`bench produce load --create`):
		e.expect("topic delete load --if-exists --yes", 0)
	case has(`bench produce load`):
		e.expect("topic create load --if-not-exists", 0)
	case has(`share-group work`):
		e.expect("config set group mailer share.auto.offset.reset=earliest", 0)
	case has(`share-group`):
		e.expect("share-group reset jobs --to end --topic orders --allow-new-topics --yes", 0)
	case has(`group wait.*--lag|check lag`):
		e.expect("group reset billing --to end --yes", 0)
	case has(`-g billing|console-consumer.*--group`):
		e.fill("orders", "new", 1)
	case has(`group reset.*--live`):
		leave := e.members(1)
		e.expect("group wait billing --state Stable", 0)
		return func() {
			e.expect("group wait billing --state Stable", 0) // a member that is still joining cannot leave
			leave()
		}
	case has(`--members 3`):
		return e.members(3)
	case has(`txn commit`):
		e.restore()
		startHangingTxn(e.T, e.addr, "orders", 1)
		return e.restore
	case has(`pay-3|--start-offset`):
		e.restore()
		return e.openTransaction()
	case has(`cluster health$|raft transfer|broker drain 2$|partition elect`):
		e.expect(healthy, 0)
	case has(`decommission 3$`):
		e.expect(healthy, 0)
		return e.startCluster
	case has(`cluster remove 3`):
		e.startCluster() // with no replicas on broker 3
		e.expect(healthy, 0)
		e.cluster.Broker(3).Stop()
		return e.startCluster
	case has(`--forget-promise`):
		id := uuid.UUID{1}
		promise := &bootstrap.FormationPromise{
			ClusterID: id, Initiator: id,
			Members: []bootstrap.FoundingBroker{{Directory: id, Node: 1, Addr: e.addr}},
		}
		e.check(bootstrap.SaveMembership(vfs.OS(), filepath.Join(e.dir, "var/lib/karst"),
			bootstrap.Membership{Directory: id, Node: 1, Promise: promise}))
		return func() { e.stoppedBroker("var/lib/karst") }
	case has(`storage import`):
		e.check(os.RemoveAll(filepath.Join(e.dir, "karst-data")))
		from := filepath.Join(e.dir, regexp.MustCompile(`/\S+`).FindString(line))
		e.check(os.CopyFS(from, os.DirFS(kafkaLogDir(e.T))))
		return func() { e.stoppedBroker("karst-data") }
	case has(`profile use`):
		return func() { e.shell("kctl profile use local", nil) } // prod names brokers that do not exist
	}
	return func() {}
}

// arrangeMirror starts two brokers. Unless the example creates it, the mirror old exists.
func (e *examples) arrangeMirror(has func(pattern string) bool) (undo func()) {
	e.mirror = startMirrorPair(e.T, karsttest.Topic("clicks", 1), karsttest.Topic("invoices", 1))
	e.mirror.source.fill("clicks", "click", 10)
	for name, text := range map[string]string{
		"source.properties": "bootstrap.servers=",
		"mm2.properties":    "clusters=old,new\nold->new.enabled=true\nold.bootstrap.servers=",
	} {
		e.check(os.WriteFile(filepath.Join(e.dir, name), []byte(text+e.mirror.source.addr), 0o600))
	}
	if !has(`create`) {
		e.mirror.create("")
	}
	if has(`mirror (back|delete)`) {
		e.mirror.expect("mirror failover old --yes", 0)
	}
	return e.mirror.stop
}

// arrangeStore starts a broker that has backed up orders. For the restore of a cluster, an empty
// one then takes its place.
func (e *examples) arrangeStore(has func(pattern string) bool) (undo func()) {
	dir := filepath.Join(e.dir, "mnt/karst")
	start := func(opts ...karsttest.Option) (stop func()) {
		b := karsttest.Start(e.T, append(withStore(inDirectory(dir)), opts...)...)
		e.stored = newHarness(e.T, b.Bootstrap()[0])
		return func() { e.stored.cl.Close(); b.Stop() }
	}
	e.check(os.RemoveAll(dir))
	began, morning := time.Now(), time.Date(2026, 12, 24, 11, 0, 0, 0, time.UTC) // of the example with --at
	clock := karsttest.Clock(func() time.Time { return morning.Add(time.Since(began)) })
	stop := start(karsttest.Topic("orders", 1), clock)
	e.stored.check(e.stored.cl.ProduceSync(e.Context(), &kgo.Record{Topic: "orders", Timestamp: morning}).FirstErr())
	e.backupName = e.stored.backUp()
	switch {
	case has(`restore --(from|take-over)`):
		stop()
		e.check(os.Remove(filepath.Join(dir, "alive"))) // otherwise a takeover would wait for 30 s
		return start()
	case has(`status --wait`):
		e.stored.expect("backup restore --topic orders --as copy --no-wait", 0)
	case has(`backup cancel`):
		dataObjects, err := filepath.Glob(filepath.Join(dir, "topics", "*", "0", "*.piece"))
		e.check(err)
		e.check(os.Truncate(dataObjects[0], 0))
		e.stored.expect("backup restore --topic orders --as copy", exit.Failed)
	}
	return stop
}

func (e *examples) members(n int) (leave func()) {
	var clients []*kgo.Client
	for range n {
		clients = append(clients,
			e.client(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.HeartbeatInterval(100*time.Millisecond)))
	}
	return func() {
		for _, cl := range clients {
			cl.Close()
		}
	}
}

// openTransaction begins a transaction at offset 1000 of orders-1.
func (e *examples) openTransaction() (end func()) {
	cl := e.client(kgo.TransactionalID("pay-3"))
	e.check(cl.BeginTransaction())
	e.check(cl.ProduceSync(e.Context(), &kgo.Record{Topic: "orders", Partition: 1}).FirstErr())
	return func() { e.expect("txn abort --txn-id pay-3 --fence --yes", 0) }
}

func (e *examples) try(printed string) {
	if e.stale {
		e.restore()
	}
	line := strings.Join(strings.Fields(strings.ReplaceAll(printed, "\\\n", "")), " ")
	defer e.arrange(line)()
	var also []int
	for word, status := range findings {
		if strings.Contains(line, word) {
			also = append(also, status)
		}
	}
	if runsLong.MatchString(line) {
		printed, also = interrupted+printed, append(also, exit.Interrupted)
	}
	e.shell(printed, also)
	e.stale = destroys.MatchString(line)
}

// shell runs a script that must exit with 0 or one of the given statuses.
func (e *examples) shell(script string, also []int) {
	ctx, cancel := context.WithTimeout(e.Context(), 2*time.Minute)
	defer cancel()
	httpAddr := e.cluster.Broker(1).Broker().HTTPAddr()
	target := e.harness
	if needsSecurity.MatchString(script) {
		target = e.secure
	}
	if needsSource.MatchString(strings.TrimPrefix(script, interrupted)) {
		target, script = e.mirror.harness, strings.ReplaceAll(script, "kafka1:9092", e.mirror.source.addr)
	}
	if needsStore.MatchString(script) {
		target = e.stored
		script = strings.ReplaceAll(script, "file://", "file://"+e.dir)
	}
	local := strings.NewReplacer(
		"localhost:9092", target.addr, "127.0.0.1:9744", httpAddr, "k1:9644", e.https, " /", " ./",
		"registry1:8081", httpAddr+"/registry",
	).Replace(script)
	cmd := exec.CommandContext(ctx, "bash", "-c", examplePrelude+local)
	cmd.Dir, cmd.Stdin, cmd.WaitDelay = e.dir, strings.NewReader("key:value\n"), 10*time.Second
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + e.dir, "KCTL_BOOTSTRAP_SERVER=" + target.addr, "KARST_HTTP_ADDR=" + httpAddr,
		"KCTL_COMMAND_CONFIG=" + target.config, "TOKEN_ID=" + e.tokenID, "GORACE=atexit_sleep_ms=0",
		"BACKUP=" + e.backupName,
	}
	if out, err := cmd.CombinedOutput(); err != nil && !slices.Contains(also, cmd.ProcessState.ExitCode()) {
		e.Errorf("%s: %v\n%s", script, err, out[max(0, len(out)-1000):])
	}
}

// runTyped runs kctl with a simulated user at the terminal, who confirms when asked and, with
// $CTRL_C, interrupts at the first output.
func runTyped() int {
	ctx, interrupt := context.WithCancel(context.Background())
	defer interrupt()
	s := ui.NewSession(buildInfo())
	question := regexp.MustCompile(`Type (.*) to confirm`)
	watch := func(f *os.File) io.Writer {
		return writerFunc(func(b []byte) (int, error) {
			if m := question.FindSubmatch(b); m != nil {
				s.In = strings.NewReader(string(m[1]) + "\n")
			}
			if os.Getenv("CTRL_C") != "" {
				interrupt()
			}
			return f.Write(b)
		})
	}
	s.InTTY, s.ErrTTY, s.Out, s.Stderr = true, true, bufio.NewWriter(watch(os.Stdout)), watch(os.Stderr)
	_ = os.Setenv("NO_COLOR", "1")
	return s.ReportError(run(ctx, s, os.Args[1:]))
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }
