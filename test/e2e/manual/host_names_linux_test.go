package manual

import (
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// clusterTLS copies a directory of `kctl cluster certs` to a machine, and returns the settings
// that use it on the cluster port.
func (s *site) clusterTLS(host, dir string) []string {
	s.t.Helper()
	s.sh("tar -C certs/" + dir + " -c . | ssh " + host +
		" 'install -d -o karst /etc/karst/certs; sudo -u karst tar -C /etc/karst/certs -x'")
	return []string{
		"karst.cluster.tls.cert=/etc/karst/certs/cluster.pem", "karst.cluster.tls.key=/etc/karst/certs/cluster.pem",
		"karst.cluster.tls.ca=/etc/karst/certs/cluster-ca.pem",
	}
}

// Each broker of these clusters uses a different one of the address configurations that the
// releases accepted.
func TestUpgradeKeepsBrokersReachable(t *testing.T) {
	testkit.SlowParallel(t)
	type broker struct{ settings, certificate string }
	clusters := map[string][]broker{
		"plain": {
			{settings: "listeners=k1:9092"},
			{settings: "listeners=k2:9092"}, // a name that only the clients and k2 know
			{settings: "listeners=0.0.0.0:9092 advertised.listeners=PLAINTEXT://k3:9092"},
		},
		"TLS": {
			{"listeners=k1:9092", "10.0.0.1"},
			{"listeners=10.0.0.2:9092", "10.0.0.2"},
			{"listeners=k3:9092 karst.cluster.advertise=k3:9093", "k3"},
		},
	}
	proc.EachRelease(t, func(t *testing.T, released string, _ int) {
		for name, brokers := range clusters {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := newSite(t, siteOptions{release: released})
				s.sh(`for i in 1 2 3; do sed -i s/127.0.1.1/10.0.0.$i/ etc/k$i/hosts; done
					sed -i /k2/d etc/k[13]/hosts; kctl cluster certs 10.0.0.1 10.0.0.2 k3
					export KCTL_BOOTSTRAP_SERVER=k1:9092,k2:9092,k3:9092`)
				hosts := []string{"k1", "k2", "k3"}
				for i, b := range brokers {
					settings := strings.Fields(b.settings + " karst.bootstrap.expect=3 karst.join=k1:7946,10.0.0.2:7946")
					if b.certificate != "" {
						settings = append(settings, s.clusterTLS(hosts[i], b.certificate)...)
					}
					s.startService(hosts[i], settings...)
				}
				s.sh("kctl cluster health --wait --brokers 3; kctl topic create load -p 3 -r 3")
				for _, command := range []string{
					"systemctl stop karst", "mount --bind /usr/local/bin/kctl-new /usr/local/bin/kctl",
					"systemctl start --no-block karst",
				} {
					for _, host := range hosts {
						s.sh(on(host, command))
					}
				}
				s.sh("kctl cluster health --wait --brokers 3")
				d, finish := s.load("load", "9092", s.dialer(nil))
				d.AwaitAcks(20)
				finish()
			})
		}
	})
}

// The machines have IPv6 addresses only, if the kernel has IPv6.
func TestHostNamesWithSeveralOrChangingAddresses(t *testing.T) {
	testkit.SlowParallel(t)
	_, err := os.Stat("/proc/net/if_inet6")
	s, network, prefix := newSite(t, siteOptions{ipv6: err == nil}), "2001:db8::", "/64 nodad"
	if err != nil {
		network, prefix = "10.0.0.", "/24"
	}
	// For k2, the first address of k1 is dead.
	s.sh("kctl cluster certs k1 k2 k3; sed -i '1i " + network + "9 k1' etc/k2/hosts\n" +
		"export KCTL_BOOTSTRAP_SERVER=k1:9092,k2:9092")
	join := []string{"karst.bootstrap.expect=3", "karst.join=k1:7946,k2:7946,k3:7946"}

	s.clusterTLS("k4", "k1")
	out, err := s.try(on("k4", "kctl serve --data /var/lib/karst --listen k4:9092 --bootstrap-expect 3 --join k1:7946 "+
		"--cluster-tls-cert /etc/karst/certs/cluster.pem --cluster-tls-key /etc/karst/certs/cluster.pem "+
		"--cluster-tls-ca /etc/karst/certs/cluster-ca.pem"))
	if err == nil || !strings.Contains(out, "valid for k1, but other brokers connect to this broker as k4") {
		t.Errorf("a start with another broker's certificate: %v\n%s", err, out)
	}

	for host, listen := range map[string]string{"k1": "k1", "k2": "k2", "k3": "[::]"} {
		s.startService(host, append(append(s.clusterTLS(host, host), join...), "listeners="+listen+":9092",
			"advertised.listeners=PLAINTEXT://"+host+":9092", "karst.http.addr="+host+":9644")...)
	}
	s.sh("kctl cluster health --wait --brokers 3; kctl topic create load -p 3 -r 3")
	_, finish := s.load("load", "9092", s.dialer(nil))
	s.sh(on("k3", "systemctl stop karst; ip addr del "+network+"3"+prefix[:3]+" dev eth0; "+
		"ip addr add "+network+"33"+prefix+" dev eth0"))
	// k2 has no address for k3 at all, and takes the one that k3 gossips from.
	s.sh("sed -i 's/3 k3/33 k3/' etc/{admin,k1}/hosts; sed -i /k3/d etc/k2/hosts\n" +
		"ssh k3 systemctl start karst; kctl cluster health --wait --brokers 3")
	finish()

	// A broker that waits for the others reports why.
	s.sh("ssh k2 systemctl stop karst; kill -9 $(cat /run/k[13].service); ssh k2 systemctl start --no-block karst")
	testkit.Eventually(t, "k2 says why it waits", func() bool {
		printedText := s.get("http://k2:9644/readyz")
		return strings.Contains(printedText, "waiting for a leader") && strings.Contains(printedText, "k3:7946: the host name cannot be resolved")
	})
}

// With that certificate and TLS, the third restart would leave the cluster without a controller.
func TestWrongCertificateDoesNotTakeARunningClusterDown(t *testing.T) {
	testkit.SlowParallel(t)
	s := newSite(t, siteOptions{})
	hosts := []string{"k1", "k2", "k3"}
	for _, host := range hosts {
		s.startService(host, "listeners="+host+":9092", "karst.bootstrap.expect=3", "karst.join=k1:7946,k2:7946")
	}
	s.sh("export KCTL_BOOTSTRAP_SERVER=k1:9092,k2:9092; kctl cluster certs other; kctl cluster health --wait --brokers 3")
	for _, host := range hosts {
		s.sh("ssh " + host + " systemctl stop karst")
		s.startService(host, append(s.clusterTLS(host, "other"), "karst.cluster.tls=allow")...)
		s.sh("kctl cluster health --wait --brokers 3")
		e2ekit.RequireText(t, s.log(host), "the cluster port remains unencrypted")
	}
}
