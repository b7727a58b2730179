package doctor

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestDoctorChecksFileSystemTypeAndMountOptions(t *testing.T) {
	const mounts = "/dev/sda1 / ext4 rw,relatime 0 0\ntmpfs /tmp tmpfs rw 0 0\nfiler:/x /srv/nfs nfs4 rw,noatime 0 0\n/dev/sdb " +
		"/data xfs rw 0 0\n"
	for path, want := range map[string]string{
		"/var/lib/karst": "", "/tmp/karst": "warning", "/srv/nfs/k": "warning", "/data": "info", "/database": "",
	} {
		m, ok := mountOf(mounts, path)
		if !ok {
			t.Fatal(path)
		}
		got := ""
		if found := evaluateMount(path, m); len(found) > 0 {
			got = string(found[0].Severity)
		}
		if got != want {
			t.Errorf("%s on %+v: %q, want %q", path, m, got, want)
		}
	}
}

func TestDoctorWarnsAboutNetworkFileSystems(t *testing.T) {
	for kind, warnings := range map[string]int{"9p": 1, "virtiofs": 1, "ceph": 1, "fuse": 1, "fuse.sshfs": 1, "zfs": 0} {
		if found := evaluateMount("/data", mount{"/data", kind, "rw,noatime"}); len(found) != warnings {
			t.Errorf("%s: %v", kind, found)
		}
	}
}

// Unreachable and loopback addresses produce findings, and correct addresses produce none.
func TestDoctorChecksAdvertisedAddresses(t *testing.T) {
	open, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	port := int32(open.Addr().(*net.TCPAddr).Port)
	here, elsewhere := health.Listener{Broker: 1, Host: "127.0.0.1", Port: port}, health.Listener{
		Broker: 2, Host: "192.0.2.1", Port: 1,
	}
	unreachable := health.Listener{Broker: 3, Host: "127.0.0.1", Port: 1} // nothing listens on that port
	for _, c := range []struct {
		name    string
		run     func(*localEnv) []health.Finding
		brokers []health.Listener
		want    []string // severity and subject
	}{
		{"answers", checkReachable, []health.Listener{here}, nil},
		{"does not", checkReachable, []health.Listener{here, unreachable}, []string{"critical broker 3"}},
		{"this machine alone", checkLoopback, []health.Listener{here}, []string{"info broker 1"}},
		{"this machine among others", checkLoopback, []health.Listener{here, elsewhere}, []string{"critical broker 1"}},
		{"others", checkLoopback, []health.Listener{elsewhere}, nil},
	} {
		wantFindings(t, c.name, c.run(&localEnv{ctx: t.Context(), brokers: c.brokers, lookup: debianLookup}), c.want...)
	}
}

// debianLookup resolves names as the host k1 does with Debian's default /etc/hosts.
func debianLookup(_ context.Context, _, host string) ([]netip.Addr, error) {
	if host == "k1" {
		return []netip.Addr{netip.MustParseAddr("127.0.1.1")}, nil
	}
	return []netip.Addr{netip.MustParseAddr("192.0.2.2")}, nil
}

func TestLoopbackHostNameIsCriticalOnlyIfBrokerBindsLoopback(t *testing.T) {
	for bound, want := range map[string][]string{
		"[::]:9092": nil, "192.0.2.1:9092": nil, "127.0.1.1:9092": {"critical broker 1"}, "": {"info broker 1"},
	} {
		found := checkLoopback(&localEnv{
			ctx: t.Context(), lookup: debianLookup, nodes: map[int32]kctlmsg.Node{1: {Bound: bound}},
			brokers: []health.Listener{{Broker: 1, Host: "k1", Port: 9092}, {Broker: 2, Host: "k2", Port: 9092}},
		})
		wantFindings(t, "bound to "+bound, found, want...)
		if len(found) > 0 && !strings.Contains(found[0].Fix, "set listeners to 0.0.0.0:9092") {
			t.Errorf("fix: %s", found[0].Fix)
		}
	}
}

func TestDoctorChecksHostLimitsSwapAndFsync(t *testing.T) {
	const none = "Filename Type Size Used Priority\n"
	fast, slow := slices.Repeat([]time.Duration{time.Millisecond}, 50), append(slices.Repeat([]time.Duration{time.Millisecond}, 49),
		80*time.Millisecond)
	for _, c := range []struct {
		name  string
		found []health.Finding
		want  []string
	}{
		{"descriptors", evaluateOpenFileLimit(1024), []string{"warning this host"}},
		{"many descriptors", evaluateOpenFileLimit(minOpenFiles), nil},
		{"maps", evaluateMapCountLimit(8192), []string{"info this host"}},
		{"the default of Linux", evaluateMapCountLimit(65_530), nil},
		{"swap", evaluateSwap(none+"/swapfile file 1 0 -2\n", 60), []string{"info this host"}},
		{"swap that is not used", evaluateSwap(none+"/swapfile file 1 0 -2\n", 1), nil},
		{"no swap", evaluateSwap(none, 60), nil},
		{"slow syncs", evaluateFsyncLatencies("/d", slow), []string{"warning /d"}},
		{"fast syncs", evaluateFsyncLatencies("/d", fast), nil},
		{"a directory that cannot be written", checkSync(&localEnv{dir: "/proc"}), []string{"warning /proc"}},
	} {
		wantFindings(t, c.name, c.found, c.want...)
	}
}

func wantFindings(t *testing.T, name string, found []health.Finding, want ...string) {
	t.Helper()
	var got []string
	for _, f := range found {
		got = append(got, string(f.Severity)+" "+f.Subject)
		if f.Evidence == "" || f.Fix == "" {
			t.Errorf("%s: %+v lacks something", name, f)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: %v, want %v", name, got, want)
	}
}
