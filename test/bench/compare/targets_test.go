//go:build compare && linux

package compare

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/test/internal/jvm"
	"github.com/karstlog/karst/test/internal/proc"
)

// target is a running cluster on which workloads run.
type target struct {
	addr, tlsAddr string
	deployment    // without a lan: loopback
	kind          targetKind
	processes     []process
	dirs          []string
	rounds        int     // in which it takes part
	replicas      []int32 // of every new partition; nil: the cluster chooses
}

// deployment describes where and how a cluster runs.
type deployment struct {
	lan      *lan
	zones    bool // each broker has a rack of its own, and a write needs two replicas
	tls      bool // between the brokers, and for the clients in this process
	inMemory bool
	volumes  *volumes // if set, each broker gets one
	apart    bool     // Karst's log.dirs is not on the volume of karst.data
}

func (s deployment) dir(t *testing.T) string {
	if s.volumes != nil {
		return s.volumes.add(t)
	}
	if s.inMemory {
		return proc.DirInMemory(t)
	}
	return t.TempDir()
}

// targetKind starts clusters of one program. They do not sync a write before they acknowledge it
// until setSyncing is called.
type targetKind interface {
	cluster(t *testing.T, s deployment, brokers int) target
	// empty prepares one broker without data on loopback, which launch starts.
	empty(t *testing.T) (addr string, launch func() process)
	// syncSetting returns the broker setting that decides whether acknowledgements wait for a sync.
	syncSetting() (name, on, off string)
}

// withoutSyncs gives every release of Karst the guarantee of Kafka's default settings.
const withoutSyncs = "karst.durability=cache"

// setSyncing changes the syncSetting of the whole cluster. Brokers apply metadata in order, so the
// change is in effect when the next topic has been created.
func (c target) setSyncing(t *testing.T, syncs bool) {
	name, value, off := c.kind.syncSetting()
	if !syncs {
		value = off
	}
	client := c.connect(t)
	defer client.Close()
	altered, err := kadm.NewClient(client).AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}})
	must(t, err)
	must(t, altered[0].Err)
}

// targetSettings are the only settings that both programs change from their defaults: deleted
// topics are removed from the disk before the next run, and compaction begins immediately.
var targetSettings = []string{"log.segment.delete.delay.ms=50", "log.cleaner.backoff.ms=200"}

// testCA issues the certificates of all brokers.
var testCA = certstest.NewCA("compare")

// configureBroker makes the broker on that host the clients' bootstrap server. It returns the
// broker's listeners, the file with its key and certificate, and the settings that both programs
// accept.
func (c *target) configureBroker(t *testing.T, host string) (listeners, pem string, settings []string) {
	own := testCA.Issue(host, func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.ParseIP(host)} })
	pem = certstest.WriteTempFile(t, own.KeyPEM+own.CertPEM)
	c.addr, c.tlsAddr = host+":9092", host+":9094"
	settings = append([]string{"ssl.keystore.type=PEM", "ssl.keystore.location=" + pem}, targetSettings...)
	if c.zones {
		settings = append(settings, "broker.rack="+host, "min.insync.replicas=2")
	}
	return "PLAINTEXT://" + c.addr + ",SSL://" + c.tlsAddr, pem, settings
}

// targetKarst is the path of a kctl.
type targetKarst string

// karstFromDisk evicts a kctl binary from the page cache, and runs it once to read it back. Most of
// an idle broker's resident size is its executable, and the kernel maps a third more of a file that
// it has cached in large chunks, as it has after linking.
func karstFromDisk(t *testing.T, path string) targetKarst {
	f, err := os.Open(path)
	must(t, err)
	must(t, errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()))
	b := proc.New(t, proc.Options{Binary: path})
	b.Start()
	target{addr: b.Addr, dirs: []string{""}}.create(t, "first", 1)
	b.Kill()
	return targetKarst(path)
}

func (targetKarst) syncSetting() (name, on, off string) { return "karst.durability", "fsync", "cache" }

func (binary targetKarst) cluster(t *testing.T, s deployment, brokers int) target {
	c, hosts := target{deployment: s}, s.lan.take(t, brokers)
	started := proc.NewClusterOf(t, brokers, func(id int) proc.Options {
		o := hosts[id-1]
		o.Binary, o.Data = string(binary), filepath.Join(s.dir(t), "data")
		return o
	})
	for i, b := range started.Brokers {
		listeners, pem, settings := c.configureBroker(t, hosts[i].Host)
		b.Listeners = listeners
		b.AddSettings(append(settings, withoutSyncs)...)
		c.dirs = append(c.dirs, filepath.Join(b.Data, "log"))
		if s.apart {
			c.dirs[i] = s.dir(t)
			b.AddSettings("log.dirs=" + c.dirs[i])
		}
		if s.tls {
			b.EncryptPeers(pem, certstest.WriteTempFile(t, testCA.CertPEM))
		}
	}
	started.Start()
	for _, b := range started.Brokers {
		c.processes = append(c.processes, process(b.PID()))
	}
	return c
}

func (binary targetKarst) empty(t *testing.T) (string, func() process) {
	b := proc.New(t, proc.Options{Binary: string(binary), Settings: []string{withoutSyncs}})
	return b.Addr, func() process {
		b.StartWithoutWaiting()
		return process(b.PID())
	}
}

// targetKafka runs combined brokers and controllers. What its config/server.properties sets beyond
// these lines has the default value, or serves features that no workload uses.
type targetKafka struct{}

const targetKafkaProperties = `process.roles=broker,controller
node.id=%[1]d
log.dirs=%[2]s
listeners=%[3]s,CONTROLLER://%[4]s
advertised.listeners=%[3]s
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.voters=%[5]s
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.initial.task.delay.ms=1000
%[6]s
`

// kafkaInZones replicates the state of transactions, and lets the kernel size the buffers of
// sockets as it does for Karst. With Kafka's own sizes, a follower gets 64 KiB in a round trip.
const kafkaInZones = `transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
transaction.state.log.num.partitions=9
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1`

const kafkaPeersWithTLS = `listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL
inter.broker.listener.name=SSL
ssl.truststore.type=PEM
ssl.truststore.location=`

func (targetKafka) syncSetting() (name, on, off string) {
	return "log.flush.interval.messages", "1", "9223372036854775807"
}

func (targetKafka) cluster(t *testing.T, s deployment, brokers int) target {
	c, hosts := target{deployment: s}, s.lan.take(t, brokers)
	var voters, configs []string
	for i, h := range hosts {
		voters = append(voters, fmt.Sprint(i+1, "@", h.Host, ":9093"))
	}
	for i, h := range hosts {
		listeners, _, settings := c.configureBroker(t, h.Host) // the last line with a given name wins
		if s.zones {
			settings = append(settings, kafkaInZones)
		}
		if s.tls {
			settings = append(settings, kafkaPeersWithTLS+certstest.WriteTempFile(t, testCA.CertPEM))
		}
		c.dirs = append(c.dirs, s.dir(t))
		configs = append(configs, writeFile(t, targetKafkaProperties, i+1, c.dirs[i], listeners, h.Host+":9093",
			strings.Join(voters, ","), strings.Join(settings, "\n")))
		jvm.FormatKafkaStorage(t, configs[i])
	}
	for i, config := range configs {
		c.processes = append(c.processes, launch(t, inside(hosts[i].Namespace, jvm.KafkaCommand(t, config))))
	}
	awaitKafka(t, c.addr, brokers, s.lan.dialer(false))
	return c
}

func (targetKafka) empty(t *testing.T) (string, func() process) {
	addrs := freeAddrs(t)
	config := writeFile(t, targetKafkaProperties, 1, t.TempDir(), "PLAINTEXT://"+addrs[0], addrs[1], "1@"+addrs[1], "")
	jvm.FormatKafkaStorage(t, config)
	return addrs[0], func() process { return launch(t, jvm.KafkaCommand(t, config)) }
}

// timeStart measures from starting a broker to its first acknowledged record.
func timeStart(t *testing.T, kind targetKind) sample {
	addr, launch := kind.empty(t)
	began, p := time.Now(), launch()
	for ; time.Since(began) < time.Minute; time.Sleep(time.Millisecond + time.Since(began)/100) {
		if conn, err := net.Dial("tcp", addr); err == nil {
			must(t, conn.Close())
			break
		}
	}
	target{addr: addr, dirs: []string{""}}.create(t, "first", 1)
	return sample{startGauge.name: millis(time.Since(began)), memoryGauge.name: p.statusMiB(t, "VmRSS")}
}

func (c target) connect(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	if c.lan != nil {
		opts = append(opts, c.lan.dialer(c.tls))
	}
	if c.tls {
		return connect(t, c.tlsAddr, opts...)
	}
	return connect(t, c.addr, opts...)
}

// create returns when each partition has a record on all brokers. Settings are name=value.
func (c target) create(t *testing.T, topic string, partitions int, settings ...string) {
	client := c.connect(t, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite(),
		kgo.ProducerLinger(0), kgo.UnknownTopicRetries(-1), kgo.RecordDeliveryTimeout(2*time.Minute),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
	defer client.Close()
	req := c.creation(topic, int32(partitions), settings)
	await(t, "a topic is created", func() bool { // Kafka listens before it has registered
		resp, err := req.RequestWith(t.Context(), client)
		if err == nil {
			err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
		}
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
	var records []*kgo.Record
	for p := range int32(partitions) {
		records = append(records, &kgo.Record{Topic: topic, Partition: p, Key: []byte("first"), Value: []byte("first")})
	}
	must(t, client.ProduceSync(t.Context(), records...).FirstErr())
}

func (c target) creation(topic string, partitions int32, settings []string) *kmsg.CreateTopicsRequest {
	wanted := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: partitions, ReplicationFactor: int16(len(c.dirs))}
	if c.replicas != nil {
		wanted.NumPartitions, wanted.ReplicationFactor = -1, -1
		for p := range partitions {
			wanted.ReplicaAssignment = append(wanted.ReplicaAssignment,
				kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: c.replicas})
		}
	}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		wanted.Configs = append(wanted.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	return &kmsg.CreateTopicsRequest{TimeoutMillis: 15_000, Topics: []kmsg.CreateTopicsRequestTopic{wanted}}
}

// remove returns when the topic's files are gone.
func (c target) remove(t *testing.T, topic string) {
	client := c.connect(t)
	defer client.Close()
	_, err := kadm.NewClient(client).DeleteTopic(t.Context(), topic)
	must(t, err)
	await(t, "the files of "+topic+" are deleted", func() bool {
		return !slices.ContainsFunc(c.dirs, func(dir string) bool {
			left, _ := filepath.Glob(filepath.Join(dir, topic+"-*")) // the pattern is valid
			return len(left) > 0
		})
	})
}

// cpuSeconds returns the CPU time of all brokers so far.
func (c target) cpuSeconds(t *testing.T) (sum float64) {
	for _, p := range c.processes {
		sum += p.cpu(t).Seconds()
	}
	return sum
}

// diskCounts returns the writes, the bytes written and the bytes read so far of the block device
// that holds a path.
func diskCounts(t *testing.T, path string) (writes, written, read float64) {
	var dir unix.Stat_t
	must(t, unix.Stat(path, &dir))
	stat, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(dir.Dev), unix.Minor(dir.Dev)))
	if err != nil {
		t.Fatal(path, " must be on a block device: ", err)
	}
	var other float64
	_, err = fmt.Sscan(string(stat), &other, &other, &read, &other, &writes, &other, &written)
	must(t, err)
	return writes, written * 512, read * 512
}
