// Package network gives each broker of a test a network namespace of its own, so that the test can
// cut what goes between them. The test itself runs in one more namespace, the hub, whose bridge
// joins the others. That needs root, ip and nft.
package network

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/karstlog/karst/test/internal/proc"
)

// hubVariable has the prefix of the namespaces' names once the tests run in the hub.
const hubVariable = "KARST_TEST_HUB"

// Hub is the address at which the hosts reach the test's own servers.
const Hub = "10.89.0.100"

// Main is proc.Main inside a hub with the hosts 1 to n. It makes the namespaces, runs the test's
// program once more in the hub, and deletes them. Without root it runs the tests where they are.
func Main(m *testing.M, hosts int) int {
	if Joined() || os.Geteuid() != 0 {
		return proc.Main(m)
	}
	hub := fmt.Sprintf("karst%d", os.Getpid())
	defer func() {
		for i := range hosts + 1 {
			_ = exec.Command("ip", "netns", "delete", namespace(hub, i)).Run()
		}
	}()
	executable, err := os.Executable()
	if err == nil {
		err = build(hub, hosts)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	self := exec.Command("ip", append([]string{"netns", "exec", namespace(hub, 0), executable}, os.Args[1:]...)...)
	self.Env = append(os.Environ(), hubVariable+"="+hub)
	self.Stdout, self.Stderr = os.Stdout, os.Stderr
	if err := self.Run(); err != nil {
		return 1
	}
	return 0
}

// Joined reports whether the test runs in a hub.
func Joined() bool { return os.Getenv(hubVariable) != "" }

// On returns the options of a broker that runs on a host.
func On(host int) proc.Options {
	return proc.Options{Namespace: namespace(os.Getenv(hubVariable), host), Host: address(host)}
}

// namespace names the namespace of a host; 0 is the hub.
func namespace(hub string, i int) string { return hub + "-" + strconv.Itoa(i) }

func address(host int) string { return "10.89.0." + strconv.Itoa(host) }

func build(hub string, hosts int) error {
	hubSpace := namespace(hub, 0)
	var steps []string
	for i := range hosts + 1 {
		steps = append(steps, "netns add "+namespace(hub, i), fmt.Sprintf("-n %s link set lo up", namespace(hub, i)))
	}
	steps = append(steps,
		"-n "+hubSpace+" link add bridge0 type bridge", "-n "+hubSpace+" link set bridge0 up",
		"-n "+hubSpace+" addr add "+Hub+"/24 dev bridge0")
	for i := 1; i <= hosts; i++ {
		port, mine := fmt.Sprintf("port%d", i), namespace(hub, i)
		steps = append(steps,
			fmt.Sprintf("-n %s link add %s type veth peer name eth0 netns %s", hubSpace, port, mine),
			fmt.Sprintf("-n %s link set %s master bridge0 up", hubSpace, port),
			fmt.Sprintf("-n %s addr add %s/24 dev eth0", mine, address(i)),
			fmt.Sprintf("-n %s link set eth0 up", mine))
	}
	for _, s := range steps {
		if out, err := exec.Command("ip", strings.Fields(s)...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w\n%s", s, err, out)
		}
	}
	return nft(hub, "add table bridge cuts; add chain bridge cuts between { type filter hook forward priority 0; }; "+
		"add chain bridge cuts arriving { type filter hook input priority 0; }; "+
		"add chain bridge cuts leaving { type filter hook output priority 0; }")
}

func nft(hub, rules string) error {
	cmd := exec.Command("ip", "netns", "exec", namespace(hub, 0), "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(rules)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("nft: %w\n%s", err, out)
	}
	return nil
}

// filter gives rules to the nft of the hub. Host i is at the interface "port" + i.
func filter(t testing.TB, format string, args ...any) {
	t.Helper()
	if err := nft(os.Getenv(hubVariable), fmt.Sprintf(format, args...)); err != nil {
		t.Fatal(err)
	}
}

// Cut drops what goes from one host to another, in that direction.
func Cut(t testing.TB, from, to int) {
	t.Helper()
	filter(t, "add rule bridge cuts between iifname port%d oifname port%d drop", from, to)
}

// CutClients drops what goes between a host and the hub, where the clients are.
func CutClients(t testing.TB, host int) {
	t.Helper()
	filter(t, "add rule bridge cuts arriving iifname port%d drop; add rule bridge cuts leaving oifname port%[1]d drop",
		host)
}

// Apart drops what goes between two sets of hosts.
func Apart(t testing.TB, a, b []int) {
	t.Helper()
	for _, x := range a {
		for _, y := range b {
			Cut(t, x, y)
			Cut(t, y, x)
		}
	}
}

// Heal ends all cuts.
func Heal(t testing.TB) {
	t.Helper()
	filter(t, "flush table bridge cuts")
}
