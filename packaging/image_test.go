package packaging

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// withInputs runs f on a file of testdata, and on the file of that name in the directory $INPUTS, if there is one.
func withInputs(t *testing.T, name string, f func(t *testing.T, path string)) {
	t.Parallel()
	t.Run("own", func(t *testing.T) { f(t, filepath.Join("testdata", name)) })
	if dir := os.Getenv("INPUTS"); dir != "" {
		t.Run("inputs", func(t *testing.T) { f(t, filepath.Join(dir, name)) })
	}
}

// single starts one service named kafka.
func single(t *testing.T, s service) (*project, *container) {
	p := newProject(t, services{"kafka": s})
	return p, p.start("kafka")
}

// requireServing checks with kcat that the brokers advertise these addresses on the host and on the
// containers' network, and that each side can consume what the other produced.
func (p *project) requireServing(outside, inside string) {
	p.t.Helper()
	for _, c := range p.containers {
		if len(c.Ports) > 0 {
			c.waitHealthy()
		}
	}
	out, in := strings.Split(outside, ","), strings.Split(inside, ",")
	p.host.awaitBrokers(out...)
	p.client.awaitBrokers(in...)
	p.host.produce(out[0], "outside")
	p.client.produce(in[len(in)-1], "inside")
	p.host.requireRecords(out[len(out)-1], "outside", "inside")
	p.client.requireRecords(in[0], "outside", "inside")
}

// requireDataPersists replaces all containers, and reads the records that requireServing wrote.
func (p *project) requireDataPersists(outside string) {
	p.t.Helper()
	p.down().up()
	p.host.awaitBrokers(strings.Split(outside, ",")...)
	p.host.requireRecords(outside, "outside", "inside")
}

func (c *container) requireUID(uid string) {
	c.t.Helper()
	contains(c.t, read(c.t, fmt.Sprintf("/proc/%d/status", c.programs()[0])), "Uid:"+strings.Repeat("\t"+uid, 4))
}

// The released image had its addresses and --data in its command, so they took precedence over the
// environment variables.
func TestVolumesOfTheReleasedImageStillWork(t *testing.T) {
	t.Parallel()
	released := run(t, "../scripts/released.sh", "3b7efb8") // 0.1.0
	for name, env := range map[string]variables{
		"no variables": nil,
		"variables":    {"KAFKA_LOG_DIRS": "/data/elsewhere", "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9092"},
	} {
		t.Run(name, func(t *testing.T) {
			p, c := single(t, service{
				Image: plainImage, Ports: []string{"9092:9092"}, Environment: env, Volumes: []string{"data:/data", released + ":/kctl:ro"},
				Command: strings.Fields("serve --data /data --listen PLAINTEXT://0.0.0.0:9092 --advertise PLAINTEXT://localhost:9092 --http-addr 0.0.0.0:9644"),
			})
			c.waitHealthy()
			p.host.produce("localhost:9092", "old")
			c.Command, c.Volumes = nil, c.Volumes[:1]
			p.down().up()
			c.waitHealthy()
			p.host.requireRecords("localhost:9092", "old")
		})
	}
}

func TestApacheCluster(t *testing.T) {
	withInputs(t, "compose-apache-3-nodes.yml", func(t *testing.T, path string) {
		const outside = "localhost:29092,localhost:39092,localhost:49092"
		p := newProject(t, readCompose(t, path)).up()
		p.requireServing(outside, "kafka-1:19092,kafka-2:19092,kafka-3:19092")
		if len(p.containers["kafka-1"].Volumes) > 0 {
			p.requireDataPersists(outside)
		}
	})
}

func TestBitnamiImageCompatibility(t *testing.T) {
	withInputs(t, "compose-bitnami.yml", func(t *testing.T, path string) {
		p := newProject(t, readCompose(t, path)).up()
		p.containers["setup"].requireSuccess()
		contains(t, p.host.sh("kcat -L -b localhost:9094"), `"orders" with 6 partitions`)
		p.requireServing("localhost:9094", "kafka:9092")
		p.requireDataPersists("localhost:9094")
	})
}

// Bitnami's chart writes server.properties in an init container, with shell functions of the image.
func TestBitnamiInitContainer(t *testing.T) {
	t.Parallel()
	p := newProject(t, readCompose(t, "testdata/compose-bitnami-init.yml")).up()
	p.requireServing("localhost:9094", "kafka:9092")
	p.requireDataPersists("localhost:9094")
	contains(t, p.containers["init"].output(), "node.id=100", "directory.id=")
	contains(t, run(t, "ps", "-o", "args=", fmt.Sprint(p.containers["kafka"].programs()[0])), "kafka") // its liveness probe
}

func TestConfluentImageCompatibility(t *testing.T) {
	t.Parallel()
	p := newProject(t, readCompose(t, "testdata/compose-confluent.yml")).up()
	p.requireServing("localhost:9092", "broker:29092")
	p.requireDataPersists("localhost:9092")
}

func TestWurstmeisterImageCompatibility(t *testing.T) {
	withInputs(t, "compose-wurstmeister.env", func(t *testing.T, path string) {
		p, c := single(t, service{
			Image: compatImage, Command: words{"start-kafka.sh"}, Environment: readEnvFile(t, path),
			Ports: []string{"9094:9094"}, Volumes: []string{"data:/kafka"},
		})
		if strings.HasPrefix(c.Environment["HOSTNAME_COMMAND"], "docker ") { // the image has no Docker client
			c.requireExit(2, "HOSTNAME_COMMAND")
			c.Environment["HOSTNAME_COMMAND"] = "echo " + p.host.ip
			p.up()
		}
		c.waitForOutput("Kafka Server started")
		outside := p.host.ip + ":9094"
		p.requireServing(outside, c.Hostname+":9092")
		contains(t, p.host.sh("kcat -L -b "+outside), `"orders" with 6 partitions`, `"prices" with 1 partitions`, `"clicks"`)
		contains(t, run(t, c.exec("sh", "-c", "$KAFKA_HOME/bin/kafka-topics.sh --bootstrap-server localhost:9092 --describe --topic prices")...),
			"cleanup.policy=compact")
		c.Hostname = "kafka" // a new container has a new name
		p.requireDataPersists(outside)
	})
}

// requireExit checks that the container exits with this status and prints the cause.
func (c *container) requireExit(status int, cause ...string) {
	c.t.Helper()
	if got := c.wait(); got != status {
		c.t.Errorf("status %d, want %d", got, status)
	}
	contains(c.t, c.output(), cause...)
	c.process = nil
}

func TestVolumeOwnedByAnotherUser(t *testing.T) {
	t.Parallel()
	p := newProject(t, services{"kafka": {Image: compatImage, Ports: []string{"9092:9092"}, Volumes: []string{"data:/bitnami/kafka"}}})
	run(t, "install", "-d", "-m", "700", "-o", "1000", "-g", "1000", p.volume("data"))
	c := p.start("kafka")
	c.requireExit(1, "/bitnami/kafka", "user: root")
	c.User = "root"
	p.up().requireServing("localhost:9092", c.Hostname+":19092")
	c.requireUID("1001")
	c.User = ""
	p.requireDataPersists("localhost:9092")
}

func TestBindMountOwnedByRoot(t *testing.T) {
	t.Parallel()
	p := newProject(t, services{"kafka": {Image: plainImage, Volumes: []string{"data:/data"}}})
	run(t, "install", "-d", "-m", "755", p.volume("data"))
	p.start("kafka").requireExit(1, "/data", "chown -R 65532:65532")
}

func TestHealthChecks(t *testing.T) {
	withInputs(t, "healthchecks.sh", func(t *testing.T, path string) {
		_, c := single(t, service{Image: compatImage, User: "1000650000:0"}) // any uid in group 0, as on OpenShift
		c.waitHealthy()
		contains(t, run(t, c.exec("kctl", "version")...), " 1.2.3\n")
		run(t, c.exec("sh", "-exc", read(t, path))...)
	})
}
