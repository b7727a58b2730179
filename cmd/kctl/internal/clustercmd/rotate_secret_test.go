package clustercmd

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// brokerFiles is what a broker's directory holds after a step.
type brokerFiles struct {
	leaf   *x509.Certificate
	roots  *x509.CertPool
	gossip []string
}

func readBrokerFiles(t *testing.T, dir string) brokerFiles {
	read := func(name string) []byte {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	pair, err := tls.X509KeyPair(read("cluster.pem"), read("cluster.pem"))
	if err != nil {
		t.Fatal(err)
	}
	f := brokerFiles{pair.Leaf, x509.NewCertPool(), strings.Fields(string(read(gossipKey)))}
	f.roots.AppendCertsFromPEM(read("cluster-ca.pem"))
	return f
}

// accepts returns how many of another broker's two credentials, its certificate and its gossip key,
// these files accept.
func (f brokerFiles) accepts(other brokerFiles) (n int) {
	if _, err := other.leaf.Verify(x509.VerifyOptions{Roots: f.roots, DNSName: "192.0.2.1"}); err == nil {
		n++
	}
	if slices.Contains(f.gossip, other.gossip[0]) {
		n++
	}
	return n
}

func TestBrokersOneRotationStepApartAcceptEachOther(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	issue := func(name string) brokerFiles {
		is, err := openIssuer(dir, now)
		if err == nil {
			err = is.writeBroker(filepath.Join(dir, name), "/etc", []string{name, "192.0.2.1"}, time.Hour)
		}
		if err != nil {
			t.Fatal(err)
		}
		return readBrokerFiles(t, filepath.Join(dir, name))
	}
	first := issue("k1")
	before := first
	for _, step := range []string{"add", "use", "drop"} {
		for _, name := range []string{clusterCAKey, gossipKey} {
			s, err := readSecret(dir, name)
			if err != nil || s.nextStep() != step {
				t.Fatalf("%s: %s is due, want %s: %v", name, s.nextStep(), step, err)
			}
			if err = s.performNextStep(now); err == nil {
				s, err = readSecret(dir, name)
			}
			if err == nil {
				_, err = s.writeToBrokerDirs(now)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		after := readBrokerFiles(t, filepath.Join(dir, "k1"))
		for who, f := range map[string]brokerFiles{"k1": after, "a broker that is added": issue("after-" + step)} {
			if f.accepts(before) != 2 || before.accepts(f) != 2 {
				t.Errorf("after %s, %s and a broker before that step refuse each other", step, who)
			}
		}
		before = after
	}
	if before.accepts(first) != 0 || !before.leaf.NotAfter.Equal(first.leaf.NotAfter) {
		t.Errorf("%d old secrets pass; the certificate ends at %s", before.accepts(first), before.leaf.NotAfter)
	}
}

func TestRotationStepWaitsForEveryBroker(t *testing.T) {
	ring := func(used string, others ...string) *kctlmsg.ClusterKeys {
		keys := &kctlmsg.ClusterKeys{}
		for _, key := range append(others, used) {
			keys.Gossip.Add([]byte(key), key == used)
		}
		return keys
	}
	sn := health.Cluster{Nodes: map[int32]kctlmsg.Node{
		1: {Keys: ring("new", "old")}, 2: {Keys: ring("old", "new")}, 3: {Keys: ring("new")},
		4: {Keys: &kctlmsg.ClusterKeys{}}, 5: {},
	}}
	for id := range int32(6) {
		sn.Brokers = append(sn.Brokers, kctlmsg.Broker{ID: id + 1})
	}
	got := brokersMissingKeys(sn, false, ring("new", "old").Gossip)
	want := []string{
		"2 has not loaded", "3 has not loaded", "4 uses plaintext",
		"5 does not report its keys, because it is standalone", "6 did not respond",
	}
	if !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("behind: %q", got)
	}
}
