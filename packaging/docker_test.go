//go:build docker

package packaging

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestDocker uses the engine that scripts/docker.sh starts. The subtests share its ports, so they
// run sequentially.
func TestDocker(t *testing.T) {
	run(t, "testdata/docker-bases.sh", "../bin/kctl") // it rejects any other engine

	t.Run("ComposeFile", composeFileWorks) // first, because it must build its own image
	builds, start, _ := strings.Cut(manualBlock(t, "docker build"), "docker network")
	run(t, "sh", "-ec", "cd ..\n"+builds)
	for image, uid := range map[string]string{plainImage: "65532", compatImage: "1001"} {
		t.Run("Manual"+uid, func(t *testing.T) {
			manualWorks(t, "docker network"+strings.Replace(start, plainImage, image, 1), uid)
		})
	}
	t.Run("Tools", toolsWorkBesideBrokers)
	t.Run("Testcontainers", testcontainersWorks)
}

// onDocker returns a project whose host is the engine's. Its containers, networks and volumes are
// removed when the test ends.
func onDocker(t *testing.T) *project {
	p := &project{network: &network{t: t, dir: t.TempDir()}}
	write(t, p.dir+"/resolv.conf", "nameserver 127.0.0.11\n") // Docker's, in each container
	write(t, p.dir+"/hosts", "127.0.0.1 localhost\n")
	p.host = p.machineOf(fmt.Sprint(os.Getpid()))
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(p.host.sh("docker ps -a; docker ps -aq | xargs -rn1 docker logs --tail 20 2>&1"))
		}
		p.host.sh("docker ps -aq | xargs -r docker rm -f; docker network prune -f; " +
			"docker volume ls -q | xargs -r docker volume rm")
	})
	return p
}

// machineOf returns the network namespace of a process.
func (n *network) machineOf(pid string) *machine {
	m := &machine{net: n, namespace: fmt.Sprint("docker-", namespaces.Add(1))}
	run(n.t, "ip", "netns", "attach", m.namespace, pid)
	return m
}

// addClient makes another container on one of Docker's networks the project's client.
func (p *project) addClient(network string) {
	id := p.host.sh("docker run -d --pull never --network " + network + " " + hostImage + " sleep infinity")
	p.client = p.machineOf(p.host.sh("docker inspect -f {{.State.Pid}} " + id))
}

// awaitOutput waits until a script succeeds with the given text in its output.
func (m *machine) awaitOutput(script, text string) {
	m.net.t.Helper()
	eventually(m.net.t, func() error {
		out, err := try(m.shell(script)...)
		if err == nil && !strings.Contains(out, text) {
			err = fmt.Errorf("%s: no %q in:\n%s", script, text, out)
		}
		return err
	})
}

func composeFileWorks(t *testing.T) {
	for name, s := range readCompose(t, "../docker-compose.yml") {
		if s.Image != plainImage || s.PullPolicy != "never" {
			t.Errorf("%s has the image %s and the pull policy %q", name, s.Image, s.PullPolicy)
		}
		for _, ports := range s.Ports {
			if !strings.HasPrefix(ports, "127.0.0.1:") {
				t.Errorf("%s publishes %s to other machines", name, ports)
			}
		}
	}
	const compose, outside = "cd ..; docker compose -p karst ", "localhost:9092,localhost:9093,localhost:9094"
	p := onDocker(t)
	run(t, p.host.shell(compose+"up -d --wait")...) // without a deadline, since it builds
	p.addClient("karst_default")
	p.requireServing(outside, "k1:19092,k2:19092,k3:19092")
	p.host.awaitOutput("curl -fsS 'localhost:9644/topic/messages?name=orders&format=json'", "inside")
	p.host.awaitOutput("curl -fsS localhost:9644/topics", "Create topic")
	p.host.awaitOutput("curl -fsS localhost:8081/subjects localhost:8082/v1/topics/orders/records", "inside")

	p.host.sh(compose + "up -d --wait --force-recreate")
	p.host.sh(compose + "exec -T k1 /kctl cluster health --wait --timeout " + waitTimeout.String())
	p.host.sh(compose + "kill k1")
	p.host.awaitBrokers("localhost:9093", "localhost:9094")
	p.host.produce("localhost:9093", "without-k1")
	p.client.requireRecords("k3:19092", "outside", "inside", "without-k1")
	for _, ports := range [][2]string{{"18081", "18082"}, {"28081", "28082"}} {
		p.host.awaitOutput("curl -fsS localhost:"+ports[0]+"/subjects", "[]")
		p.host.awaitOutput("curl -fsS localhost:"+ports[1]+"/v1/topics/orders/records", "without-k1")
	}
	p.host.sh(compose + "exec -T k2 /kctl cluster status")
}

func manualWorks(t *testing.T, start, uid string) {
	p := onDocker(t)
	p.host.sh(start)
	p.addClient("karst")
	p.requireServing("localhost:9092", "karst:19092")
	p.host.awaitOutput("curl -fsS localhost:9644/", "Overview")
	p.host.awaitOutput("docker inspect -f ={{.State.Health.Status}} karst", "=healthy")
	contains(t, p.host.sh("cat /proc/$(docker inspect -f {{.State.Pid}} karst)/status"), "Uid:\t"+uid)

	p.host.sh(`docker stop karst; test "$(docker wait karst)" = 0; docker rm karst`)
	_, withoutNetwork, _ := strings.Cut(start, "\n")
	p.host.sh(withoutNetwork)
	p.host.requireRecords("localhost:9092", "outside", "inside")
}

// Kafka's tools wait for a broker, and the health check requires a broker only in a container that
// is meant to run one.
func toolsWorkBesideBrokers(t *testing.T) {
	const compose = "docker compose -p t -f testdata/compose-apache-3-nodes.yml -f testdata/compose-tools.yml "
	host := onDocker(t).host
	host.sh("docker tag " + compatImage + " apache/kafka:3.9.0")
	host.sh(compose + "up -d --wait tools zookeeper")

	script := t.TempDir() + "/late.sh"
	write(t, script, "#!/bin/sh\nsleep infinity\nstart-kafka.sh\n")
	host.sh("docker run -d --name late -v " + script + ":/late.sh " + compatImage + " /late.sh")
	host.sh(compose + "up -d kafka-1 kafka-2 kafka-3")
	for _, starting := range []string{"late", "t-kafka-1-1"} {
		host.awaitOutput("docker inspect -f '{{range .State.Health.Log}}{{.ExitCode}}{{end}}' "+starting, "11")
	}

	host.sh(compose + "up -d setup")
	host.awaitOutput(compose+"logs setup", "no broker is responding")
	contains(t, host.sh("! ../bin/kctl topic list -b localhost:29092 --profile - 2>&1"), "cluster health --wait")
	host.sh(compose + "exec -T kafka-1 touch /tmp/go")
	contains(t, host.sh("docker logs -f t-setup-1"), "Created topic orders")
}

// testcontainersWorks runs the manual's program, also in the library's default mode, which starts
// ZooKeeper.
func testcontainersWorks(t *testing.T) {
	onDocker(t).host.sh(manualBlock(t, "docker tag"))
	program := manualBlock(t, "from testcontainers") + `
    import subprocess
    kcat = ["kcat", "-b", kafka.get_bootstrap_server(), "-t", "orders"]
    subprocess.run(kcat + ["-P"], input=b"hello", check=True, timeout=60)
    subprocess.run(kcat + ["-C", "-c1"], check=True, timeout=60)`
	for _, mode := range []string{program, strings.Replace(program, ".with_kraft()", "", 1)} {
		contains(t, run(t, "python", "-c", mode), "hello")
	}
}
