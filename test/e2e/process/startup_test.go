package process

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

const givenClusterID = "4L6g3nShT-eMCtK--X86sw"

// kafkaBrokers makes brokers that are configured by Kafka's settings alone; the first nVoters are the voters.
func kafkaBrokers(t *testing.T, n, nVoters int, binary string) []*proc.Broker {
	var brokers []*proc.Broker
	var controllers, quorum []string
	for i := range n {
		brokers = append(brokers, proc.New(t, proc.Options{Binary: binary, Env: []string{"CLUSTER_ID=" + givenClusterID}}))
		controllers = append(controllers, proc.New(t, proc.Options{}).Addr)
		quorum = append(quorum, fmt.Sprintf("%d@%s", i, controllers[i]))
	}
	for i, b := range brokers {
		role := []string{"--set", "process.roles=broker,controller", "--listen", "CONTROLLER://" + controllers[i]}
		if i >= nVoters {
			role = []string{"--set", "process.roles=broker"}
		}
		b.SetFlags(append(role, "--id", strconv.Itoa(i), "--set", "controller.listener.names=CONTROLLER",
			"--set", "controller.quorum.voters="+strings.Join(quorum[:nVoters], ","), "--set", "karst.create.topics=wide:1:4")...)
	}
	return brokers
}

// awaitMetadata waits until the metadata of one broker satisfies ok.
func awaitMetadata(t *testing.T, addr, what string, ok func(*kmsg.MetadataResponse) bool) {
	t.Helper()
	seed := e2ekit.Client(t, addr).SeedBrokers()[0] // kadm would use its cache, or query another broker
	testkit.Eventually(t, addr+" lists "+what, func() bool {
		m, err := kmsg.NewPtrMetadataRequest().RequestWith(e2ekit.Within(t), seed)
		return err == nil && ok(m)
	})
}

func awaitBrokerCount(t *testing.T, addr string, want int) {
	t.Helper()
	awaitMetadata(t, addr, fmt.Sprintf("%d brokers of the given cluster", want), func(m *kmsg.MetadataResponse) bool {
		return len(m.Brokers) == want && *m.ClusterID == givenClusterID
	})
}

func TestKafkaQuorumVotersFormOneCluster(t *testing.T) {
	testkit.SlowParallel(t)
	brokers := kafkaBrokers(t, 4, 3, "")
	first := brokers[0]
	first.StartWithoutWaiting()
	first.Await("it says what it waits for", func() bool { return strings.Contains(first.Log(), "1 of the 3 brokers") })
	startAll := func() {
		for _, b := range brokers {
			if !b.Running() {
				b.StartWithoutWaiting()
			}
		}
		for _, b := range brokers {
			b.Await("it is ready", b.ReportedReady)
			awaitBrokerCount(t, b.Addr, 4)
		}
	}
	startAll()
	for _, b := range brokers {
		awaitMetadata(t, b.Addr, "the topic that needs all brokers", func(m *kmsg.MetadataResponse) bool {
			return slices.ContainsFunc(m.Topics, func(topic kmsg.MetadataResponseTopic) bool {
				return *topic.Topic == "wide" && len(topic.Partitions[0].Replicas) == 4
			})
		})
	}
	e2ekit.Produce(t, e2ekit.Client(t, first.Addr), "wide", 0, 10, 20)
	awaitRecords := func(b *proc.Broker) { // a consumer retries while the leadership moves
		consumer, ctx := e2ekit.Client(t, b.Addr, kgo.ConsumeTopics("wide")), e2ekit.Within(t)
		var records []*kgo.Record
		for len(records) < 10 && ctx.Err() == nil {
			records = append(records, consumer.PollFetches(ctx).Records()...)
		}
		e2ekit.RequireNumbers(t, records, 10)
	}

	// All restart, and one finds its cluster port taken.
	for _, b := range brokers {
		b.Kill()
	}
	clusterAddr := regexp.MustCompile(`"brokers":"([^"]+)"`)
	taken, err := net.Listen("tcp", clusterAddr.FindStringSubmatch(brokers[1].Log())[1])
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	startAll()
	if addrs := clusterAddr.FindAllString(first.Log(), -1); len(addrs) != 2 || addrs[0] != addrs[1] {
		t.Errorf("cluster ports of two starts: %v", addrs)
	}
	awaitRecords(brokers[2])

	// One loses its metadata log, and gets it from the others.
	first.Stop()
	if err := os.RemoveAll(filepath.Join(first.Data, "raft")); err != nil {
		t.Fatal(err)
	}
	startAll()
	awaitRecords(first)
}

// The released binary ignored the voters. Its data keeps its cluster of one.
func TestReleasedDataIsNotMergedByVoters(t *testing.T) {
	testkit.SlowParallel(t)
	old := kafkaBrokers(t, 3, 3, proc.ReleaseBinary(t, "0.1.0"))[0]
	old.Start()
	produceTopic(t, old.Addr, "t", 10)
	old.Stop()
	b := kafkaBrokers(t, 3, 3, "")[0]
	b.Data = old.Data
	b.Start()
	awaitBrokerCount(t, b.Addr, 1)
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "t"), 10)
	e2ekit.RequireText(t, b.Log(), "clusters cannot be merged", "karst.bootstrap=true")
}

func TestStartupIsAnnouncedToSystemdAndInJSON(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("/tmp", "karst") // a socket's path has at most 104 bytes
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	socket := filepath.Join(dir, "n")
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	b := proc.New(t, proc.Options{Env: []string{"NOTIFY_SOCKET=" + socket}, Flags: []string{"--log-level", "error"}})
	b.Start()
	b.Stop()
	for _, want := range []string{"READY=1", "STOPPING=1"} {
		buf := make([]byte, 64)
		_ = systemd.SetReadDeadline(time.Now().Add(time.Minute))
		if n, _, err := systemd.ReadFrom(buf); string(buf[:n]) != want {
			t.Fatalf("systemd got %q, %v; want %s", buf[:n], err, want)
		}
	}
	for line := range strings.Lines(b.Log()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("not JSON: %s", line)
		}
	}
	e2ekit.RequireText(t, b.Log(), "ready in", humanize.ShellQuote(proc.Binary(t))+" produce greetings")
}

func TestPrintedCommandsIgnoreTheSelectedProfile(t *testing.T) {
	t.Parallel()
	b, dir := proc.New(t, proc.Options{Flags: []string{"--log-format", "text"}}), t.TempDir()
	b.Start()
	b.Await("the banner", b.ReportedReady)
	write(t, dir, "profiles", []byte(`{current: production, profiles: {production: {bootstrap: ["`+
		proc.FreeAddrs(t)[0]+`"], properties: {security.protocol: SSL}}}}`))
	_, next, _ := strings.Cut(b.Log(), "next:\n")
	shell := exec.Command("sh", "-ec", strings.Join(strings.Split(next, "\n")[:2], "\n"))
	shell.Env = []string{"KCTL_CONFIG=" + filepath.Join(dir, "profiles")}
	if out, err := shell.CombinedOutput(); err != nil || !strings.Contains(string(out), "hello") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestClosedTerminalStopsTheBrokerCleanly(t *testing.T) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // so the broker does not inherit it as ignored if the tests run under nohup
	defer signal.Stop(hangups)
	b := proc.New(t, proc.Options{})
	b.Start()
	b.Signal(syscall.SIGHUP)
	if status := b.AwaitExit(); status != 0 {
		t.Errorf("status %d", status)
	}
	e2ekit.RequireText(t, b.Log(), `"stopped"`)
}

// The steps of Kafka's quick start. TMPDIR confines kafka-server-stop to this test's broker.
func TestKafkaServerScripts(t *testing.T) {
	t.Parallel()
	dir, addr := t.TempDir(), proc.New(t, proc.Options{}).Addr
	write(t, dir, "server.properties", []byte("node.id=5\nlog.dirs=a,b\nlisteners=PLAINTEXT://127.0.0.1:0\nkarst.http.addr=\n"))
	tool := func(status int, line string) string {
		t.Helper()
		cmd := exec.Cmd{Path: proc.Binary(t), Args: strings.Fields(line), Dir: dir, Env: []string{"TMPDIR=" + dir}}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != status {
			t.Fatalf("%s: %v, want status %d\n%s", line, err, status, out)
		}
		return string(out)
	}
	const format = "kafka-storage.sh format --standalone -c server.properties -t "
	e2ekit.RequireText(t, tool(1, "kafka-storage.sh info -c server.properties"), "a is not formatted")
	e2ekit.RequireText(t, tool(1, format+givenClusterID+" --add-scram x"), "expected SCRAM-SHA-256")
	tool(0, format+givenClusterID)
	e2ekit.RequireText(t, tool(1, format+givenClusterID), "already formatted")
	tool(0, format+givenClusterID+" --ignore-formatted")
	e2ekit.RequireText(t, tool(1, format+tool(0, "kafka-storage.sh random-uuid")+" -g"), "Invalid cluster.id")
	e2ekit.RequireText(t, tool(0, "kafka-storage.sh info -c server.properties"), "cluster.id="+givenClusterID, "node.id=5")

	var pid int
	if _, err := fmt.Sscanf(tool(0, "kafka-server-start.sh -daemon server.properties --override listeners="+addr), "started process %d", &pid); err != nil {
		t.Fatal(err)
	}
	daemon, err := os.FindProcess(pid)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = daemon.Signal(syscall.SIGKILL) })
	logged := func(text string) {
		t.Helper()
		testkit.Eventually(t, "the broker logs "+text, func() bool {
			out, _ := os.ReadFile(filepath.Join(dir, "logs", "kafkaServer.out"))
			return strings.Contains(string(out), text)
		})
	}
	logged("Transitioning from RECOVERY to RUNNING")
	logged("[KafkaServer id=5] started")
	e2ekit.RequireText(t, tool(1, "kafka-server-stop.sh --node-id=6"), "No kafka server to stop")
	awaitBrokerCount(t, addr, 1)
	tool(0, "kafka-server-stop.sh")
	logged(`"stopped"`)
}
