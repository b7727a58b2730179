package interop

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// realKafka is one broker of Apache Kafka, with its own controller or with ZooKeeper.
type realKafka struct {
	t           *testing.T
	jars        string
	config, dir string // server.properties and log.dirs
	plain, sasl string // addresses; the anonymous user of plain may do everything
	zooKeeper   string // its address, if there is one
	stop        func()
}

const kafkaProperties = `log.dirs=%s
advertised.listeners=PLAINTEXT://%s,SASL_PLAINTEXT://%s
sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
super.users=User:ANONYMOUS
log.retention.hours=168
log.initial.task.delay.ms=3600000
log.cleaner.dedupe.buffer.size=2097152
log.index.size.max.bytes=4096
offsets.topic.num.partitions=3
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
`

const zooKeeperProperties = `dataDir=%s/zoo
clientPortAddress=%s
clientPort=%s
admin.enableServer=false
forceSync=no
`

// The releases of Kafka that scripts/interop.sh installs. All but the newest run with ZooKeeper.
const (
	kafka4 = "4.4.0"
	kafka3 = "3.9.1"
	kafka2 = "2.8.2" // the last that writes message formats 0 and 1
)

func newRealKafka(t *testing.T, release string, settings ...string) *realKafka {
	home, addrs := t.TempDir(), proc.FreeAddrs(t)
	k := &realKafka{
		t: t, jars: tool(t, "KAFKA_JARS"), config: filepath.Join(home, "server.properties"), dir: filepath.Join(home, "logs"),
		plain: addrs[0], sasl: addrs[1],
	}
	text := fmt.Sprintf(kafkaProperties, k.dir, k.plain, k.sasl) + strings.Join(settings, "\n") +
		"\nlisteners=PLAINTEXT://" + k.plain + ",SASL_PLAINTEXT://" + k.sasl
	if release == kafka4 {
		k.write(k.config, text+",CONTROLLER://"+addrs[2]+"\ncontroller.quorum.voters=1@"+addrs[2]+"\nnode.id=1\n"+
			"process.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n"+
			"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n"+
			"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n")
		run(t, nil, "java", javaArgs(k.jars, "kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", k.config)...)
		return k
	}
	k.jars = filepath.Join(tool(t, "ZOOKEEPER_KAFKA_JARS"), release)
	k.write(k.config, text+"\nbroker.id=1\nzookeeper.connect="+addrs[2]+"\nzookeeper.connection.timeout.ms=60000\n"+
		"authorizer.class.name=kafka.security.authorizer.AclAuthorizer\n")
	k.zooKeeper = addrs[2]
	host, port, _ := net.SplitHostPort(addrs[2])
	zoo := filepath.Join(home, "zoo.cfg")
	k.write(zoo, fmt.Sprintf(zooKeeperProperties, home, host, port))
	k.launch("org.apache.zookeeper.server.ZooKeeperServerMain", zoo)
	waitFor(t, addrs[2])
	return k
}

// javaArgs returns the arguments for every JVM in these tests. The JVMs are short-lived, so most of
// their cost is startup, and the optimizing compiler and class verification are disabled. The JVM's
// own warnings would go to stdout, which the tests compare.
func javaArgs(jars string, args ...string) []string {
	return append([]string{
		"-Xms128m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
		"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
		"-Xlog:disable", "-Xlog:all=warning:stderr", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", jars + "/*",
	}, args...)
}

func (k *realKafka) write(path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		k.t.Fatal(err)
	}
}

// launch starts a Java server. The test's end kills it, and stop shuts it down cleanly.
func (k *realKafka) launch(args ...string) (stop func()) {
	log, err := os.Create(filepath.Join(k.t.TempDir(), "log"))
	if err != nil {
		k.t.Fatal(err)
	}
	cmd := exec.Command("java", javaArgs(k.jars, args...)...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		text, _ := os.ReadFile(log.Name())
		if k.t.Failed() {
			k.t.Logf("log of %s:\n%s", args[0], tail(string(text)))
		}
		log.Close()
	})
	return func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		late := time.AfterFunc(2*time.Minute, func() { _ = cmd.Process.Kill() })
		_ = cmd.Wait() // Java ends with status 143
		if !late.Stop() {
			k.t.Fatal("Kafka did not stop on SIGTERM")
		}
	}
}

func (k *realKafka) start() {
	k.stop = k.launch("kafka.Kafka", k.config)
	retryUntilDone(k.t, "Kafka serves", func(ctx context.Context) error {
		cl := orPanic(kgo.NewClient(kgo.SeedBrokers(k.plain)))
		defer cl.Close()
		brokers, err := kadm.NewClient(cl).ListBrokers(ctx)
		if err == nil && len(brokers) == 0 {
			return fmt.Errorf("no broker is registered")
		}
		return err
	})
}

func (k *realKafka) must(err error) {
	k.t.Helper()
	if err != nil {
		k.t.Fatal(err)
	}
}

func (k *realKafka) within() context.Context {
	ctx, cancel := context.WithTimeout(k.t.Context(), time.Minute)
	k.t.Cleanup(cancel)
	return ctx
}

func (k *realKafka) client(addr string, opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(200*time.Millisecond), kgo.RetryTimeout(time.Minute))...)
	k.must(err)
	k.t.Cleanup(cl.Close)
	return cl
}

// retryUntilDone calls try until it returns nil. After two minutes its last error fails the test.
func retryUntilDone(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	testkit.Poll(t, 200*time.Millisecond, 2*time.Minute, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err := try(ctx)
		return testkit.ErrorUnless(err == nil, "%s: %v", what, err)
	})
}
