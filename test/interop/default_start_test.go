package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// network begins a script that runs in its own namespaces, so that the default ports are free and
// every process ends with the script. It creates the machines k1 to k3, which have no private
// address, and the machine "nameless", whose name does not resolve. The script itself runs on one
// more machine on their network.
const network = `
set -eu
mount -t tmpfs tmpfs /run
printf '127.0.0.1 localhost\n192.0.2.1 k1\n192.0.2.2 k2\n192.0.2.3 k3\n' >hosts
mount --bind hosts /etc/hosts
ip link set lo up
ip link add switch up type bridge
ip addr add 192.0.2.9/24 dev switch
n=0
for host in k1 k2 k3 nameless; do
	n=$((n + 1))
	mkdir $host
	ip netns add $host
	ip link add port$n up master switch type veth peer name eth0 netns $host
	printf 'addr add 192.0.2.%s/24 dev eth0\nlink set eth0 up\nlink set lo up\n' $n | ip -n $host -batch -
done
: >log
trap 'cat log >&2' EXIT

# on HOST LINE runs a command line on a machine.
on() { ip netns exec "$1" unshare --uts sh -c "hostname $1 && cd $1 && $2"; }
start() { { on "$@" || echo "a broker failed"; } >>log 2>&1 & }
ready() {
	until [ "$(grep -c 'ready in' log)" = "$1" ]; do
		if grep -q 'a broker failed' log; then exit 1; fi
		sleep 0.05
	done
}
# check HOST A B writes a record through broker A, reads it through B, and prints B's metadata.
check() {
	on "$1" "echo hello | kcat -P -b $2 -t t -X message.timeout.ms=30000"
	until on "$1" "kcat -L -b $3" | grep -q 'topic "t"'; do sleep 0.05; done
	on "$1" "kcat -C -b $3 -t t -o beginning -c 1 -f 'read %s\n' && kcat -L -b $3"
}
`

func onNetwork(t *testing.T, script string, want ...string) {
	t.Helper()
	dir := t.TempDir()
	for name, target := range map[string]string{"kctl": kctl(t), "kcat": tool(t, "KCAT")} {
		if err := os.WriteFile(filepath.Join(dir, name), fmt.Appendf(nil, "#!/bin/sh\nPATH=${PATH#*:} exec '%s' \"$@\"\n", target), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	args := []string{"--net", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-c", `cd "$0"; PATH=$0:$PATH:/usr/sbin` + network + script, dir}
	if os.Geteuid() != 0 {
		args = append([]string{"--map-root-user"}, args...)
	}
	out := run(t, nil, "unshare", args...)
	for _, text := range append(want, "read hello") {
		if !strings.Contains(out, text) {
			t.Errorf("no %q in:\n%s", text, out)
		}
	}
}

func TestKcatWorksWithEachDefaultServeCommand(t *testing.T) {
	for _, c := range []struct{ name, script, want string }{
		{"every interface", `start k1 'kctl serve --listen 0.0.0.0:9092'; ready 1; check k2 192.0.2.1 192.0.2.1`, "at k1:9092"},
		{"no host and no name", `start nameless 'KAFKA_LISTENERS=PLAINTEXT://:9092 kctl serve'; ready 1; check k2 192.0.2.4 192.0.2.4`, "at 192.0.2.4:9092"},
		{"kafka-server-start", `start k1 'TMPDIR=. kctl kafka-server-start /dev/null'; ready 1; check k2 k1 k1`, "at k1:9092"},
		{"image", `start k1 'HOSTNAME=k1 KARST_IMAGE=plain kctl serve --data d'; ready 1; check k2 k1:19092 k1:19092; check k1 localhost localhost`, "at localhost:9092"},
		{"image with 19092 taken", `
			start k1 'kctl serve --listen :19092'; ready 1
			start k1 'KARST_IMAGE=plain kctl serve --data d'; ready 2; check k1 localhost localhost; cat log`, "default listener is in use"},
		{"three voters on loopback", `
			export KAFKA_CONTROLLER_LISTENER_NAMES=C KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:19091,2@localhost:19092,3@localhost:19093
			for i in 1 2 3; do start k1 "KAFKA_NODE_ID=$i KAFKA_LISTENERS=PLAINTEXT://localhost:909$i,C://:1909$i kctl serve --data $i"; done
			ready 3; check k1 localhost:9091 localhost:9093`, "3 brokers"},
		{"one bootstrap server for three machines", `
			export KAFKA_CONTROLLER_LISTENER_NAMES=C KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=k1:9093 KAFKA_LISTENERS=PLAINTEXT://:9092,C://:9093
			for i in 3 2 1; do start k$i "KAFKA_NODE_ID=$i kctl serve"; done
			ready 3; check nameless k1 k3`, "3 brokers"},
	} {
		t.Run(c.name, func(t *testing.T) { onNetwork(t, c.script, c.want) })
	}
}

func TestServeExamplesWorkAsPrinted(t *testing.T) {
	_, help, _ := strings.Cut(strings.ToLower(run(t, nil, kctl(t), "serve", "--help")), "examples")
	const files = `mkdir k1/kafka; printf 'listeners=PLAINTEXT://:9092\nlog.dirs=logs\n' | tee k1/server.properties >k1/kafka/server.properties; `
	examples := 0
	for _, line := range lines(strings.ReplaceAll(help, "\\\n", "")) {
		if line = strings.TrimSpace(line); !strings.HasPrefix(line, "kctl serve") {
			continue
		}
		examples++
		t.Run(fmt.Sprint(examples), func(t *testing.T) {
			t.Log(line)
			if strings.Contains(line, "--join") {
				onNetwork(t, "for host in k1 k2 k3; do start $host '"+line+"'; done; ready 3; check nameless k1 k3", "3 brokers", "at k2:9092")
			} else {
				onNetwork(t, files+"start k1 '"+line+"'; ready 1; check k1 localhost localhost", "1 brokers")
			}
		})
	}
	if examples < 4 {
		t.Errorf("only %d examples in:\n%s", examples, help)
	}
}

// Each example of kafka-server-start is ended by one of kafka-server-stop.
func TestKafkaServerScriptExamplesWorkAsPrinted(t *testing.T) {
	examples := func(command string) []string {
		_, text, _ := strings.Cut(run(t, nil, kctl(t), command, "--help"), "Examples:")
		text, _, _ = strings.Cut(text, "\nDetails:\n")
		return lines(strings.TrimSpace(text))
	}
	starts, stops := examples("kafka-server-start"), examples("kafka-server-stop")
	if len(starts) < 2 || len(starts) != len(stops) {
		t.Fatalf("examples: %q and %q", starts, stops)
	}
	for i := range starts {
		onNetwork(t, `export TMPDIR=$PWD; echo node.id=1 >k1/server.properties; start k1 '`+starts[i]+`'
			until on k2 'kcat -L -m 1 -b k1'; do sleep 0.05; done; check k2 k1 k1; on k1 '`+stops[i]+`'
			while on k2 'kcat -L -m 1 -b k1'; do sleep 0.05; done`)
	}
}
