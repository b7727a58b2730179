// Package network gives each broker of a test its own network namespace, so that the test can
// inject network faults between brokers. The test, or only its clients, runs in one more namespace,
// the hub, whose bridge connects the others. No route leads out of these namespaces. The package
// requires root, ip and nft.
package network

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

// hubVariable has the prefix of the namespaces' names once the tests run in the hub.
const hubVariable = "KARST_TEST_HUB"

// hub is that prefix. Main or CreateHubNamespace sets it.
var hub = os.Getenv(hubVariable)

// HubAddress is the address at which the hosts reach the test's own servers.
const HubAddress = "10.89.0.100"

// Main is proc.Main inside a hub with the hosts 1 to n. It creates the namespaces, runs the test
// binary again in the hub, and deletes the namespaces. Without root, it runs the tests in the
// current namespace.
func Main(m *testing.M, hosts int) int {
	if InHubNamespace() || os.Geteuid() != 0 {
		return proc.Main(m)
	}
	defer teardown()
	executable, err := os.Executable()
	if err := errors.Join(err, build(hosts)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	self := exec.Command("ip", append([]string{"netns", "exec", namespace(0), executable}, os.Args[1:]...)...)
	self.Env = append(os.Environ(), hubVariable+"="+hub)
	self.Stdout, self.Stderr = os.Stdout, os.Stderr
	if err := self.Run(); err != nil {
		return 1
	}
	return 0
}

// CreateHubNamespace creates a hub until the test ends, for a test binary whose other tests need
// the machine's own network and mounts. The test stays outside the hub, and its clients connect
// with Dial from host 0.
func CreateHubNamespace(t testing.TB) {
	t.Helper()
	if hub != "" {
		t.Fatal("there is a hub already")
	}
	t.Cleanup(teardown)
	must(t, build(0))
}

// InHubNamespace reports whether the test runs in a hub.
func InHubNamespace() bool { return os.Getenv(hubVariable) != "" }

// BrokerOptionsForHost returns the options of a broker that runs on a host.
func BrokerOptionsForHost(host int) proc.Options {
	return proc.Options{Namespace: namespace(host), Host: address(host)}
}

// namespace names the namespace of a host; 0 is the hub.
func namespace(i int) string { return hub + "-" + strconv.Itoa(i) }

func address(host int) string { return fmt.Sprintf("10.89.%d.%d", host/256, host%256) }

// port names the hub's interface that leads to a host.
func port(host int) string { return "port" + strconv.Itoa(host) }

// added counts the hosts from AddHost, whose numbers are above those from Main and above the hub's
// address.
var added atomic.Int32

// AddHost creates one more host, which lasts until the test ends. Tests on such hosts can run in
// parallel.
func AddHost(t testing.TB) (host int) {
	t.Helper()
	host = 256 + int(added.Add(1))
	must(t, buildHost(host))
	t.Cleanup(func() {
		Heal(t, host)
		must(t, ip("-n "+namespace(0)+" link delete "+port(host), "netns delete "+namespace(host)))
	})
	return host
}

// EnableJumboFrames lets a host and the hub send packets of 60,000 bytes. Call it for all other
// hosts too. Delay handles each packet separately, and would otherwise limit the throughput.
func EnableJumboFrames(t testing.TB, host int) {
	t.Helper()
	for _, link := range []struct {
		host int
		name string
	}{{host, "eth0"}, {0, port(host)}, {0, "bridge0"}} {
		must(t, ip("-n "+namespace(link.host)+" link set "+link.name+" mtu 60000"))
	}
}

func build(hosts int) error {
	hub = fmt.Sprintf("karst%d", os.Getpid())
	in := "-n " + namespace(0)
	// Without a hardware address of its own, a bridge changes it as ports come and go.
	err := ip("netns add "+namespace(0), in+" link set lo up",
		in+" link add bridge0 address 02:00:00:00:00:01 up type bridge", in+" addr add "+HubAddress+"/16 dev bridge0")
	for i := 1; i <= hosts && err == nil; i++ {
		err = buildHost(i)
	}
	return err
}

func teardown() {
	made, _ := filepath.Glob("/run/netns/" + hub + "-*") // the pattern is valid
	for _, path := range made {
		_ = ip("netns delete " + filepath.Base(path))
	}
	hub = ""
}

func buildHost(host int) error {
	own := namespace(host)
	return ip("netns add "+own,
		fmt.Sprintf("-n %s link add %s master bridge0 up type veth peer name eth0 netns %s",
			namespace(0), port(host), own),
		"-n "+own+" link set lo up", "-n "+own+" addr add "+address(host)+"/16 dev eth0", "-n "+own+" link set eth0 up")
}

func ip(steps ...string) error {
	for _, s := range steps {
		if err := run(exec.Command("ip", strings.Fields(s)...)); err != nil {
			return err
		}
	}
	return nil
}

// runInHub runs a program in the hub. It names the namespace, so that a test outside a hub fails
// instead of changing the machine's network.
func runInHub(t testing.TB, args ...string) {
	t.Helper()
	must(t, run(Command(0, args...)))
}

// Command returns a command that runs on a host.
func Command(host int, args ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", BrokerOptionsForHost(host).Namespace}, args...)...)
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
