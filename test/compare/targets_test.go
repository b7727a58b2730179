//go:build compare && linux

package compare

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/proc"
)

// target is a running cluster that workloads are aimed at.
type target struct {
	addr      string
	processes []process
	dirs      []string
}

// targetKind starts clusters of one program.
type targetKind interface {
	cluster(t *testing.T, brokers int) target
	// empty prepares one broker without data, which launch starts.
	empty(t *testing.T) (addr string, launch func() process)
}

// targetSetting is all that both programs do not run with as shipped: deleted topics leave the disk
// before the next run.
const targetSetting = "log.segment.delete.delay.ms=50"

// targetKarst is the path of a kctl.
type targetKarst string

func (binary targetKarst) cluster(t *testing.T, brokers int) (c target) {
	started := proc.NewClusterOf(t, brokers, func(int) proc.Options {
		return proc.Options{Binary: string(binary), Settings: []string{targetSetting}}
	})
	started.Start()
	for _, b := range started.Brokers {
		c.addr, c.processes, c.dirs = b.Addr, append(c.processes, process(b.PID())), append(c.dirs, b.Data)
	}
	return c
}

func (binary targetKarst) empty(t *testing.T) (string, func() process) {
	b := proc.New(t, proc.Options{Binary: string(binary)})
	return b.Addr, func() process {
		b.Launch()
		return process(b.PID())
	}
}

// targetKafka runs combined brokers and controllers. What its config/server.properties sets beyond
// these lines has the default value, or serves features that no workload uses.
type targetKafka struct{ formatted string } // a data directory of one broker

const targetKafkaProperties = `process.roles=broker,controller
node.id=%[1]d
log.dirs=%[2]s
listeners=PLAINTEXT://%[3]s,CONTROLLER://%[4]s
advertised.listeners=PLAINTEXT://%[3]s
controller.listener.names=CONTROLLER
controller.quorum.voters=%[5]s
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.initial.task.delay.ms=1000
` + targetSetting + "\n"

func newTargetKafka(t *testing.T) targetKafka {
	k, addrs := targetKafka{t.TempDir()}, freeAddrs(t)
	formatKafka(t, writeFile(t, targetKafkaProperties, 1, k.formatted, addrs[0], addrs[1], "1@"+addrs[1]))
	return k
}

func (k targetKafka) cluster(t *testing.T, brokers int) (c target) {
	var voters []string
	addrs := freeAddrs(t)
	clients, controllers := addrs[:3], addrs[3:]
	for i := range brokers {
		voters = append(voters, fmt.Sprint(i+1, "@", controllers[i]))
	}
	for i := range brokers {
		dir := t.TempDir()
		config := writeFile(t, targetKafkaProperties, i+1, dir, clients[i], controllers[i], strings.Join(voters, ","))
		formatKafka(t, config)
		c.addr, c.processes, c.dirs = clients[i], append(c.processes, runKafka(t, config)), append(c.dirs, dir)
	}
	awaitKafka(t, c.addr, brokers)
	return c
}

func (k targetKafka) empty(t *testing.T) (string, func() process) {
	dir, addrs := t.TempDir(), freeAddrs(t)
	must(t, os.CopyFS(dir, os.DirFS(k.formatted)))
	config := writeFile(t, targetKafkaProperties, 1, dir, addrs[0], addrs[1], "1@"+addrs[1])
	return addrs[0], func() process { return runKafka(t, config) }
}

// timeStart returns the milliseconds from starting a broker to its first acknowledged record, and
// its MiB then.
func timeStart(t *testing.T, kind targetKind) (ms, mib float64) {
	addr, launch := kind.empty(t)
	began, p := time.Now(), launch()
	for ; time.Since(began) < time.Minute; time.Sleep(time.Millisecond + time.Since(began)/100) {
		if conn, err := net.Dial("tcp", addr); err == nil {
			must(t, conn.Close())
			break
		}
	}
	target{addr: addr, dirs: []string{""}}.create(t, "first", 1)
	return millis(time.Since(began)), p.statusMiB(t, "VmRSS")
}

// create returns when each partition has a record on all brokers.
func (c target) create(t *testing.T, topic string, partitions int) {
	client := connect(t, c.addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite(),
		kgo.ProducerLinger(0), kgo.UnknownTopicRetries(-1), kgo.RecordDeliveryTimeout(time.Minute),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
	defer client.Close()
	await(t, "a topic is created", func() bool { // Kafka listens before it has registered
		_, err := kadm.NewClient(client).CreateTopic(t.Context(), int32(partitions), int16(len(c.dirs)), nil, topic)
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
	var records []*kgo.Record
	for p := range int32(partitions) {
		records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: []byte("first")})
	}
	must(t, client.ProduceSync(t.Context(), records...).FirstErr())
}

// remove returns when the topic's files are gone.
func (c target) remove(t *testing.T, topic string) {
	client := connect(t, c.addr)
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
