package packaging

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// startLikeTestcontainers starts a container whose command waits for a script, and then copies the script in. The host's
// port 49173 leads to its port 9092.
func startLikeTestcontainers(t *testing.T, env variables, script string) (*project, *container) {
	const path = "/usr/sbin/testcontainers_start.sh"
	p, c := single(t, service{
		Image: compatImage, Hostname: "8c1f2ab3d4e5", Environment: env, Ports: []string{"49173:9092"},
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
		p, c := startLikeTestcontainers(t, readEnvFile(t, filepath.Join(filepath.Dir(path), "testcontainers.env")), read(t, path))
		c.waitForOutput("Transitioning from RECOVERY to RUNNING")
		p.host.sh("nc -z 127.0.0.1 49173")
		p.requireServing("localhost:49173", c.Hostname+":9093")
	})
}
