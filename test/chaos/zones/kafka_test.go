//go:build zones && linux

package zones

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/jvm"
	"github.com/karstlog/karst/test/internal/network"
)

// kafkaProperties give replication its own port, as in Karst, and let preferred leaders return as
// quickly as they do in Karst.
const kafkaProperties = `process.roles=broker,controller
node.id=%[1]d
broker.rack=%[2]s
log.dirs=%[3]s
listeners=PLAINTEXT://%[4]s:9092,PEERS://%[4]s:9093,CONTROLLER://%[4]s:9095
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PEERS
controller.listener.names=CONTROLLER
controller.quorum.voters=1@%[5]s:9095,2@%[6]s:9095,3@%[7]s:9095
min.insync.replicas=2
offsets.topic.num.partitions=%[8]d
transaction.state.log.num.partitions=3
leader.imbalance.check.interval.seconds=5
`

// quickJIT disables the optimizing compiler, whose work would lengthen the stalls on a small
// machine.
const quickJIT = "-XX:TieredStopAtLevel=1"

type kafka struct {
	s       *zonedCluster
	running map[int]*exec.Cmd
}

func needsJars(t *testing.T) {
	if os.Getenv("KAFKA_JARS") == "" {
		t.Skip("`make zones-page` runs it")
	}
}

func startKafka(t *testing.T) *zonedCluster {
	s := newZonedCluster(t, layout{size: 3, slowDisks: true})
	k := kafka{s, map[int]*exec.Cmd{}}
	s.brokerProgram = k
	for _, id := range s.allBut() {
		must(t, os.WriteFile(k.config(id), fmt.Appendf(nil, kafkaProperties,
			id, s.rack(id), s.data(id), s.names[id-1], s.names[0], s.names[1], s.names[2], groups), 0o600))
		jvm.FormatKafkaStorage(t, k.config(id))
		t.Cleanup(func() { k.kill(id) })
	}
	s.heal()
	s.awaitFullyRecovered()
	s.startLoad()
	s.logf("while the JIT compiler works, a write takes %s", s.load.of(writes).median(15*time.Second))
	return s
}

func (k kafka) config(id int) string { return k.s.data(id) + ".properties" }

func (k kafka) launch(id int) {
	if k.running[id] != nil {
		return
	}
	t := k.s.t
	log, err := os.CreateTemp(t.ArtifactDir(), fmt.Sprintf("kafka-%d-*.log", id))
	must(t, err)
	defer func() { _ = log.Close() }()
	cmd := network.Command(k.s.hosts[id-1], jvm.KafkaCommand(t, k.config(id)).Args...)
	cmd.Env = append(cmd.Environ(), "JAVA_TOOL_OPTIONS="+quickJIT)
	cmd.Stdout, cmd.Stderr = log, log
	k.s.spawn(id, func() { err = cmd.Start() })
	must(t, err)
	k.running[id] = cmd
}

func (k kafka) kill(id int) {
	if cmd := k.running[id]; cmd != nil {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()         // by the kill
		delete(k.running, id)
	}
}

func (kafka) peerPorts() []int                  { return []int{9093, 9095} }
func (kafka) syncSetting() (name, value string) { return "flush.messages", "1" }

// TestKafkaZoneFaultBaseline measures the same faults on Apache Kafka. It has one cluster for all
// cases, because Kafka takes long to start and to warm up.
func TestKafkaZoneFaultBaseline(t *testing.T) {
	needsJars(t)
	s := startKafka(t)
	for _, c := range cases {
		if c.karstOnly || c.nineOnly {
			continue
		}
		for _, side := range c.sides {
			t.Run(c.name+"/"+side, func(t *testing.T) {
				borrowed := *s
				borrowed.t = t
				c.run(&borrowed, kafkaColumn, side)
			})
		}
	}
	s.readBack()
}
