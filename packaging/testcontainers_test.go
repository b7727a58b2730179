package packaging

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

// startLikeTestcontainers starts a container whose command waits for a script, and then copies the script in. The host's
// port 49173 leads to the given port.
func startLikeTestcontainers(t *testing.T, env variables, port, script string) (*project, *container) {
	const path = "/usr/sbin/testcontainers_start.sh"
	p, c := single(t, service{
		Image: compatImage, Hostname: "8c1f2ab3d4e5", Environment: env, Ports: []string{"49173:" + port},
		Command: words{"sh", "-c", fmt.Sprintf("until [ -f %s ]; do sleep 0.1; done; %[1]s", path)},
	})
	// Another process writes it: a child of this one could inherit the open file, and executing it would fail.
	run(t, "sh", "-c", `printf %s "$1" >"$0" && chmod 755 "$0"`, c.root+path+".new", script)
	check(t, os.Rename(c.root+path+".new", c.root+path))
	return p, c
}

// Java's org.testcontainers.kafka.KafkaContainer.
func TestTestcontainersForApacheImage(t *testing.T) {
	withInputs(t, "testcontainers-start.sh", func(t *testing.T, path string) {
		p, c := startLikeTestcontainers(t, readEnvFile(t, filepath.Join(filepath.Dir(path), "testcontainers.env")), "9092", read(t, path))
		c.waitForOutput("Transitioning from RECOVERY to RUNNING")
		p.host.sh("nc -z 127.0.0.1 49173")
		p.serves("localhost:49173", c.Hostname+":9093")
	})
}

// The modules for Go, Python and Node, and Java's other two, edit and call the scripts of Confluent's image.
func TestTestcontainersForConfluentImage(t *testing.T) {
	t.Parallel()
	const (
		advertise = "#!/bin/bash -e\nscripts=/etc/confluent/docker\nexport KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:49173,BROKER://$(hostname -i):9092\n"
		format    = `sed -i /KAFKA_ZOOKEEPER_CONNECT/d $scripts/configure
			echo 'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" -c /etc/kafka/kafka.properties' >>$scripts/configure
			source $scripts/bash-config; $scripts/configure; $scripts/launch`
		zookeeper = `echo clientPort=2181 >zookeeper.properties; zookeeper-server-start zookeeper.properties &
			until nc -z localhost 2181; do sleep 0.1; done
			echo >$scripts/ensure; $scripts/run`
	)
	for name, mode := range map[string]struct {
		script string
		env    variables
		ready  []string
	}{
		"zookeeper": {zookeeper, variables{"KAFKA_ZOOKEEPER_CONNECT": "localhost:2181"}, []string{"[KafkaServer id=1] started"}},
		"kraft": {format, variables{
			"KAFKA_LISTENERS":                 "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094",
			"KAFKA_REST_BOOTSTRAP_SERVERS":    "PLAINTEXT://0.0.0.0:9093",
			"KAFKA_NODE_ID":                   "1",
			"KAFKA_PROCESS_ROLES":             "broker,controller",
			"KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
			"KAFKA_CONTROLLER_QUORUM_VOTERS":  "1@name-of-a-network:9094",
			"CLUSTER_ID":                      "test-cluster",
		}, []string{"Transitioning from RECOVERY to RUNNING", "Kafka Server started"}},
	} {
		t.Run(name, func(t *testing.T) {
			env := variables{
				"KAFKA_BROKER_ID":                        "1",
				"KAFKA_LISTENERS":                        "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
				"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP":   "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
				"KAFKA_INTER_BROKER_LISTENER_NAME":       "BROKER",
				"KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false",
			}
			maps.Copy(env, mode.env)
			p, c := startLikeTestcontainers(t, env, "9093", advertise+mode.script)
			for _, line := range mode.ready {
				c.waitForOutput(line)
			}
			p.serves("localhost:49173", c.ip+":9092")
		})
	}
}
