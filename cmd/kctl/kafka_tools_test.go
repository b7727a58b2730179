package main

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// toolAt returns a function that runs a tool and compares its exit status and output with the
// expected ones.
func toolAt(t *testing.T, tool string, bootstrap []string) func(args string, status int, pattern string) {
	return func(args string, want int, pattern string) {
		t.Helper()
		stdout, stderr, status := execute(t, "", append([]string{tool, "--bootstrap-server", bootstrap[0]}, strings.Fields(args)...)...)
		if status != want || !regexp.MustCompile(pattern).MatchString(stdout+stderr) {
			t.Errorf("%s %s: status %d, want %d and %s in:\n%s%s", tool, args, status, want, pattern, stdout, stderr)
		}
	}
}

func fileText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A health check inside a container often cannot reach the address that is advertised to the host.
func TestHealthCheckNeedsOnlyTheBootstrapAddress(t *testing.T) {
	dead, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer dead.Close()
	go func() {
		for conn, err := dead.Accept(); err == nil; conn, err = dead.Accept() {
			conn.Close()
		}
	}()
	b := karsttest.Start(t, karsttest.Setting("advertised.listeners", "PLAINTEXT://"+dead.Addr().String()))
	toolAt(t, "kafka-broker-api-versions", b.Bootstrap())("", 0, `\(id: 1 .* -> ERROR: `)
	brief := "--command-config " + certstest.WriteTempFile(t, "default.api.timeout.ms=500")
	toolAt(t, "kafka-broker-api-versions", []string{dead.Addr().String()})(brief, 1, "(?s)retrying for.*cannot reach")
	_, stderr, _ := execute(t, "", "topic", "list", "-b", dead.Addr().String())
	if strings.Contains(stderr, "retrying for") || !strings.Contains(stderr, "kctl cluster health --wait") {
		t.Errorf("kctl's own commands must fail at once, and say how to wait: %s", stderr)
	}
}

func TestMetadataQuorumToolShowsEveryBroker(t *testing.T) {
	t.Parallel()
	c := karsttest.StartCluster(t, 3)
	quorum := toolAt(t, "kafka-metadata-quorum", c.Bootstrap())
	quorum("describe --status", 0, `^ClusterId: {14}\S{22}\nLeaderId: +[123]\n(.*\n){4}CurrentVoters: +\[\{"id": \d, "directoryId": "\S{22}", "endpoints": \["`)
	quorum("describe --replication", 0, `^NodeId\tDirectoryId.*\n.*Leader *\t\n(.*(Follower|Observer)\t\n){2}$`)
	quorum("add-controller", 1, "selects voters")
	toolAt(t, "kafka-broker-api-versions", c.Bootstrap())("", 0, `(?s)id: 1 .*Produce.*id: 2 .*Produce.*id: 3 .*Produce`)
}

func TestKafkaTransactionsTool(t *testing.T) {
	testkit.Slow(t)
	b := karsttest.Start(t, karsttest.Topic("t", 1), karsttest.Setting("transaction.partition.verification.enable", "false"))
	startHangingTxn(t, b.Bootstrap()[0], "t", 0)
	openTxn(t, b, "pay-3")
	const headingsOnly = `^.*\t\n$`
	tool := toolAt(t, "kafka-transactions", b.Bootstrap())
	tool("list", 0, `^TransactionalId\tCoordinator\tProducerId\tTransactionState\t\npay-3 {10}\t1 +\t\d+ +\tOngoing +\t\n$`)
	tool("list --transactional-id-pattern other.*", 0, headingsOnly)
	tool("list --duration-filter 3600000", 0, headingsOnly)
	tool("describe --transactional-id pay-3", 0, `\tOngoing .*\tt-0 `)
	tool("describe --transactional-id none", 1, "NOT_FOUND")
	tool("find-hanging", 1, "needs --topic or --broker-id")
	tool("find-hanging --broker-id 2", 0, headingsOnly)
	tool("find-hanging --broker-id 1 --max-transaction-timeout 0", 0, `^Topic.*\nt +\t0 +\t4711 .*\n$`)
	tool("abort --topic t --partition 0 --start-offset 5", 1, "Could not find any open")
	tool("abort --topic t --partition 0 --start-offset 0", 0, "^$")
	tool("describe-producers --topic t --partition 0", 0, `\t1 +\t\n4711 .*\tNone `)
	tool("forceTerminateTransaction --transactionalId pay-3", 0, "")
	tool("describe-producers --topic t --partition 0", 0, `\tNone +\t\n4711 `)
	// A marker with an old epoch is rejected with the actual cause, whereas Kafka returns
	// UNKNOWN_SERVER_ERROR.
	tool("abort --topic t --partition 0 --producer-id 4711 --producer-epoch 3 --coordinator-epoch 0", 0, "^$")
	tool("abort --topic t --partition 0 --producer-id 4711 --producer-epoch 2 --coordinator-epoch 0", 1, "INVALID_PRODUCER_EPOCH")
}

func TestStreamsResetLeavesARunningApplicationAlone(t *testing.T) {
	dir := t.TempDir()
	b := karsttest.Start(t, karsttest.Topic("t", 1), karsttest.Topic("app-s-changelog", 1), karsttest.OnDisk(dir),
		karsttest.Setting("offsets.topic.num.partitions", "1"), karsttest.Setting("group.initial.rebalance.delay.ms", "0"))
	execute(t, "a\nb\nc\n", "produce", "t", "-b", b.Bootstrap()[0])
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	joined, err := (&kmsg.JoinGroupRequest{
		Group: "app", InstanceID: new("crashed"), SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "stream"}},
	}).RequestWith(t.Context(), cl)
	if err != nil || joined.ErrorCode != 0 {
		t.Fatal(joined, err)
	}
	plan := filepath.Join(t.TempDir(), "plan.csv")
	if err := os.WriteFile(plan, []byte("t,0,2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	tool, args := toolAt(t, "kafka-streams-application-reset", b.Bootstrap()), "--application-id app --input-topics t --from-file "+plan
	tool(args+" --force --dry-run", 0, "Offset: 2")
	tool(args, 1, "still active")
	tool(args+" --force", 0, `\[app-s-changelog\]`)
	if got, err := kadm.NewClient(cl).FetchOffsets(t.Context(), "app"); err != nil || got["t"][0].At != 2 {
		t.Errorf("offsets %v, %v", got, err)
	}

	stdout, stderr, _ := execute(t, "", "kafka-dump-log", "--offsets-decoder", "--files",
		filepath.Join(dir, "log/__consumer_offsets-0/00000000000000000000.log"))
	for _, want := range []string{
		`key: {"type":"1","data":{"group":"app","topic":"t","partition":0}} payload: {"version":"4","data":{"offset":2,`,
		`key: {"type":"2","data":{"group":"app"}} payload: {"version":"4","data":{"protocolType":"consumer","generation":2,`,
	} {
		if !strings.Contains(stdout, want) {
			t.Errorf("no %s in:\n%s%s", want, stdout, stderr)
		}
	}
}

// Apache Kafka 4.4 wrote the files in testdata/dump, and its tool printed kafka.txt.
func TestDumpLogPrintsWhatKafkaPrints(t *testing.T) {
	for _, run := range strings.Split(fileText(t, "testdata/dump/kafka.txt"), "$ ")[1:] {
		line, want, _ := strings.Cut(run, "\n")
		got, stderr, status := execute(t, "", strings.Fields("kafka-run-class kafka.tools."+line)...)
		if d := cmp.Diff(want, got); d != "" || status != 0 {
			t.Errorf("%s: status %d, %s\n%s", line, status, stderr, d)
		}
	}
	const name = "00000000000000000000.log"
	corrupt, path := []byte(fileText(t, "testdata/dump/"+name)), filepath.Join(t.TempDir(), name)
	corrupt[70] ^= 1
	if err := os.WriteFile(path, corrupt, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, _, status := execute(t, "", "kafka-dump-log", "--files", path); status != 1 || strings.Count(got, "isvalid: false") != 1 {
		t.Errorf("a damaged segment: status %d\n%s", status, got)
	}
}
