//go:build compare && linux

package compare

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/blockdev"
	"github.com/karstlog/karst/test/internal/jvm"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) {
	blockdev.ServeIfChild()
	os.Exit(proc.Main(m))
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }

// await polls until ok.
func await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(10 * time.Minute); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out: ", what)
		}
	}
}

// freeAddrs returns six free addresses on loopback.
func freeAddrs(t testing.TB) (addrs [6]string) {
	for i := range addrs {
		addrs[i] = testkit.ReserveAddr(t, "127.0.0.1")
	}
	return addrs
}

// launch starts a program that the test's end kills.
func launch(t testing.TB, cmd *exec.Cmd) process {
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()         // by the kill
		if t.Failed() {
			t.Logf("%s:\n%s", cmd.Args[len(cmd.Args)-2], log.Bytes()[max(0, log.Len()-2000):])
		}
	})
	return process(cmd.Process.Pid)
}

// output runs a program that must succeed, and returns its standard output.
func output(t testing.TB, cmd *exec.Cmd) []byte {
	t.Helper()
	var errOut bytes.Buffer
	cmd.Stderr = &errOut
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out[max(0, len(out)-2000):], &errOut)
	}
	return out
}

func writeFile(t testing.TB, format string, args ...any) string {
	path := filepath.Join(t.TempDir(), "properties")
	must(t, os.WriteFile(path, fmt.Appendf(nil, format, args...), 0o600))
	return path
}

const kafkaProperties = `process.roles=broker,controller
node.id=1
log.dirs=%[1]s
listeners=PLAINTEXT://%[2]s,CONTROLLER://%[3]s
advertised.listeners=PLAINTEXT://%[2]s
controller.listener.names=CONTROLLER
controller.quorum.voters=1@%[3]s
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
socket.send.buffer.bytes=-1
`

// startKafka starts one broker of Apache Kafka and returns its address.
func startKafka(t testing.TB) string {
	addrs := freeAddrs(t)
	launchKafka(t, writeFile(t, kafkaProperties, t.TempDir(), addrs[0], addrs[1]))
	awaitKafka(t, addrs[0], 1)
	return addrs[0]
}

func launchKafka(t testing.TB, config string) {
	jvm.FormatKafkaStorage(t, config)
	launch(t, jvm.KafkaCommand(t, config))
}

func awaitKafka(t testing.TB, addr string, n int, opts ...kgo.Opt) {
	admin := kadm.NewClient(connect(t, addr, opts...))
	await(t, "Kafka serves", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		brokers, err := admin.ListBrokers(ctx)
		return err == nil && len(brokers) == n
	})
}

// mirrorMakerProperties are tuned for throughput, and switch off what only costs time here.
const mirrorMakerProperties = `clusters=old,new
old.bootstrap.servers=%s
new.bootstrap.servers=%s
old->new.enabled=true
old->new.topics=%s
replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
tasks.max=2
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
sync.topic.acls.enabled=false
offset-syncs.topic.location=target
new.producer.compression.type=lz4
new.producer.batch.size=262144
old.consumer.receive.buffer.bytes=-1
new.producer.send.buffer.bytes=-1
replication.factor=1
checkpoints.topic.replication.factor=1
heartbeats.topic.replication.factor=1
offset-syncs.topic.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
config.storage.replication.factor=1
`

// startMirrorMaker starts MirrorMaker 2 with the heap of connect-mirror-maker.sh.
func startMirrorMaker(t testing.TB, from, to, topics string) process {
	config := writeFile(t, mirrorMakerProperties, from, to, topics)
	return launch(t, jvm.Command(t, "MIRROR_MAKER_JARS", "-Xms256M", "-Xmx2G",
		"org.apache.kafka.connect.mirror.MirrorMaker", config))
}

// karst is one broker.
type karst struct {
	*proc.Cluster
	process
	addr string
}

func startKarst(t testing.TB) karst {
	c := proc.NewCluster(t, 1)
	c.Start()
	return karst{c, process(c.Broker(1).PID()), c.Broker(1).Addr}
}

func connect(t testing.TB, addr string, opts ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.MetadataMinAge(10*time.Millisecond))...)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// process is a process id.
type process int

// cpu returns the user and system time so far.
func (p process) cpu(t testing.TB) time.Duration {
	var used unix.Timespec
	must(t, unix.ClockGettime(^int32(p)<<3|2, &used)) // the clock of clock_getcpuclockid(3)
	return time.Duration(used.Nano())
}

// residentMiB returns the resident size without pages of files, which is what a memory limit
// counts.
func (p process) residentMiB(t testing.TB) float64 { return p.statusMiB(t, "RssAnon") }

func (p process) statusMiB(t testing.TB, field string) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p))
	must(t, err)
	_, rest, _ := strings.Cut(string(status), field+":")
	kib, err := strconv.ParseFloat(strings.Fields(rest)[0], 64)
	must(t, err)
	return kib / 1024
}
