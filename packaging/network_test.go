package packaging

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
)

// network is a Docker host in network namespaces: one for the host with a bridge, and one for each machine on the
// bridge. None of them has a route to anything else.
type network struct {
	t     *testing.T
	dir   string // holds hosts and resolv.conf
	host  *machine
	hosts []string
}

// machine is a network namespace.
type machine struct {
	net           *network
	namespace, ip string
}

var namespaces atomic.Int32

func newNetwork(t *testing.T) *network {
	n := &network{t: t, dir: t.TempDir(), hosts: []string{"127.0.0.1 localhost\n"}}
	write(t, filepath.Join(n.dir, "resolv.conf"), "nameserver 127.0.0.1\n")
	write(t, filepath.Join(n.dir, "hosts"), n.hosts[0])
	n.host = n.newMachine("172.18.0.1")
	n.host.sh(`ip link add br0 address 02:00:00:00:00:01 type bridge; ip addr add 172.18.0.1/24 dev br0; ip link set br0 up
		echo 1 >/proc/sys/net/ipv4/conf/br0/route_localnet
		nft 'add table nat; add chain nat ports { type nat hook output priority -100; }'
		nft 'add chain nat back { type nat hook postrouting priority 100; }; add rule nat back ip saddr 127.0.0.1 oifname br0 masquerade'`)
	return n
}

func (n *network) newMachine(ip string) *machine {
	m := &machine{n, fmt.Sprintf("karst-%d-%d", os.Getpid(), namespaces.Add(1)), ip}
	run(n.t, "ip", "netns", "add", m.namespace)
	n.t.Cleanup(func() {
		for _, pid := range m.pids() {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have just exited
		}
		run(n.t, "ip", "netns", "delete", m.namespace)
	})
	run(n.t, "ip", "-n", m.namespace, "link", "set", "lo", "up")
	return m
}

// attach adds a machine that the others on the bridge can resolve by these names. The host cannot
// resolve them.
func (n *network) attach(names ...string) *machine {
	i := len(n.hosts) + 1
	m := n.newMachine(fmt.Sprintf("172.18.0.%d", i))
	n.hosts = append(n.hosts, m.ip+" "+strings.Join(names, " ")+"\n")
	hosts, err := os.OpenFile(filepath.Join(n.dir, "hosts"), os.O_WRONLY|os.O_APPEND, 0)
	check(n.t, err)
	defer hosts.Close()
	_, err = hosts.WriteString(n.hosts[i-1])
	check(n.t, err)
	n.host.sh(fmt.Sprintf("ip link add v%d type veth peer name eth0 netns %s; ip link set v%[1]d master br0 up", i, m.namespace))
	m.sh("ip addr add " + m.ip + "/24 dev eth0; ip link set eth0 up; ip route add default via " + n.host.ip)
	return m
}

// publish forwards a port of the host to this machine. ports is [ADDRESS:]HOSTPORT:PORT.
func (m *machine) publish(ports string) {
	host, p := m.net.host, strings.Split(ports, ":")
	if len(p) == 2 {
		p = []string{"127.0.0.1, " + host.ip, p[0], p[1]}
	}
	host.sh(fmt.Sprintf("nft 'add rule nat ports ip daddr { %s } tcp dport %s dnat to %s:%s'", p[0], p[1], m.ip, p[2]))
}

func (m *machine) pids() []int {
	var pids []int
	for _, field := range strings.Fields(run(m.net.t, "ip", "netns", "pids", m.namespace)) {
		pid, err := strconv.Atoi(field)
		check(m.net.t, err)
		pids = append(pids, pid)
	}
	return pids
}

func (m *machine) enter(argv ...string) []string {
	return append([]string{"nsenter", "--net=/run/netns/" + m.namespace}, argv...)
}

// shell returns the command that runs a script on the machine, with the programs of the real one.
func (m *machine) shell(script string) []string {
	mounts := `mount --bind "$0/resolv.conf" /etc/resolv.conf; `
	if m != m.net.host {
		mounts += `mount --bind "$0/hosts" /etc/hosts; `
	}
	return m.enter("unshare", "--mount", "bash", "-e", "-o", "pipefail", "-c", mounts+script, m.net.dir)
}

func (m *machine) sh(script string) string {
	m.net.t.Helper()
	return run(m.net.t, append([]string{"timeout", fmt.Sprint(waitTimeout.Seconds())}, m.shell(script)...)...)
}

// awaitBrokers waits until kcat, bootstrapped from any one of the addresses, lists exactly these
// brokers.
func (m *machine) awaitBrokers(brokers ...string) {
	m.net.t.Helper()
	for _, bootstrap := range brokers {
		eventually(m.net.t, func() error {
			out, err := try(m.shell("kcat -L -b " + bootstrap)...)
			for _, b := range brokers {
				if err == nil && (!strings.Contains(out, " at "+b) || strings.Count(out, " at ") != len(brokers)) {
					err = fmt.Errorf("want the brokers %v:\n%s", brokers, out)
				}
			}
			return err
		})
	}
}

func (m *machine) produce(bootstrap, value string) {
	m.net.t.Helper()
	m.sh("echo " + value + " | kcat -P -X enable.idempotence=true -t orders -p 0 -b " + bootstrap)
}

// requireRecords checks that the records written by produce are exactly these.
func (m *machine) requireRecords(bootstrap string, values ...string) {
	m.net.t.Helper()
	got := m.sh(fmt.Sprintf("kcat -C -q -t orders -p 0 -o beginning -c %d -b %s", len(values), bootstrap))
	if got != strings.Join(values, "\n") {
		m.net.t.Fatalf("read %q from %s, want %q", got, bootstrap, values)
	}
}
