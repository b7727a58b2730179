package manual

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// trust is the TLS configuration of a client that has the guide's ca.pem.
func (s *site) trust() *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.read("certs/ca.pem")))
	return &tls.Config{RootCAs: roots}
}

// authOptions returns the options with which a user of the guide connects.
func (s *site) authOptions(user string) []kgo.Opt {
	auth := scram.Auth{User: user, Pass: strings.TrimSpace(s.read(user + ".pw"))}
	return []kgo.Opt{s.dialer(s.trust()), kgo.SASL(auth.AsSha512Mechanism())}
}

// get returns the status and body of a page, or the error.
func (s *site) get(url string) string {
	transport := &http.Transport{DialContext: s.dial, DisableKeepAlives: true}
	if strings.HasPrefix(url, "https:") {
		transport.TLSClientConfig = s.trust()
	}
	resp, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Get(url)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = resp.Body.Close() }() // it was only read
	body, _ := io.ReadAll(resp.Body)         // a partial body fails the comparison
	return resp.Status + " " + string(body)
}

// awaitReasons waits until the log of a machine has all of reasons.
func (s *site) awaitReasons(host string, reasons ...string) {
	s.t.Helper()
	for _, reason := range reasons {
		testkit.Eventually(s.t, host+" says "+reason, func() bool { return strings.Contains(s.log(host), reason) })
	}
}

// startSecured forms the cluster that the guide begins with, as its steps without the package say.
func (s *site) startSecured() {
	s.sh(`kctl cluster certs k1 k2 k3 --install-dir /etc/karst/certs
		for k in k1 k2 k3; do
			tar -C certs/$k -c . |
				ssh $k 'sudo install -d -o karst /etc/karst/certs && sudo -u karst tar -C /etc/karst/certs -x'
		done
		(umask 077; head -c 24 /dev/urandom | base64 >admin.pw)
		ssh k1 sudo -u karst kctl user create admin --admin --data /var/lib/karst --password-file - <admin.pw`)
	for id := 1; id <= 3; id++ {
		s.serve(fmt.Sprint("k", id), fmt.Sprintf("sudo -u karst kctl serve --config /etc/karst/certs/server.properties "+
			"--data /var/lib/karst --listen SASL_SSL://k%[1]d:9092 --id %[1]d --http-addr https://k%[1]d:9644 "+
			"--bootstrap-expect 3 --join k1:7946,k2:7946,k3:7946\n", id))
	}
	s.sh(`kctl profile add secure -b k1:9092,k2:9092,k3:9092 -X security.protocol=SASL_SSL \
			-X ssl.ca.location=$PWD/certs/ca.pem \
			-X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=admin -X sasl.password=@$PWD/admin.pw
		kctl cluster health --wait --brokers 3 --timeout 2m`)
}

// TestSecurityGuide follows the manual: it secures a new cluster, and replaces keys under load.
func TestSecurityGuide(t *testing.T) {
	testkit.SlowParallel(t)
	s := newSite(t, siteOptions{})
	s.startSecured()
	s.follow(s.section("security.md", "Secure a new cluster"), nil)
	s.follow(s.section("security.md", "Quotas and multi-tenancy"), nil)
	settings := s.section("security.md", "Client settings")
	clients := regexp.MustCompile("(?s)```properties\n(.*?)```").FindAllStringSubmatch(settings, -1)
	for _, client := range clients {
		properties := strings.NewReplacer("spring.kafka.properties.", "", "spring.kafka.producer.", "", "spring.kafka.", "",
			"SECRET", strings.TrimSpace(s.read("app.pw"))).Replace(client[1])
		s.check(os.WriteFile(filepath.Join(s.dir, "client"), []byte(properties), 0o600))
		s.sh("echo hello | HOME=/run kctl produce alerts -b k2:9092 --command-config client") // without the profile
	}
	s.sh(fmt.Sprintf(`test "$(kctl consume alerts billing -s start --exit | wc -l)" = %d`, 1+len(clients)))
	e2ekit.RequireText(t, s.get("https://k2:9644/topics"), "401")
	s.sh(`for k in k1 k2 k3; do test -z "$(ssh $k find /etc /var/lib -name '"*ca.key"')"; done`)

	s.sh("kctl topic create load -p 3 -r 3; cp -r certs before")
	d, finish := s.load("load", "9092", s.authOptions("admin")...)
	rotation := s.section("credentials.md", "Rotate the cluster CA or the gossip key")
	s.follow(rotation, func(block string) {
		d.AwaitAcks(20)
		if strings.Contains(block, "rotate ca add") { // a step waits until the previous one's files are copied
			e2ekit.RequireText(t, s.sh("cp -r certs early; kctl cluster rotate ca add --dir early\n"+
				"if kctl cluster rotate ca use --dir early --timeout 2s; then exit 1; fi; test -e early/*.next"), "broker")
		}
	})
	finish()

	for dir, rejected := range map[string]bool{"before": true, "certs": false} {
		pem := []byte(s.read(dir + "/k2/cluster.pem"))
		pair, err := tls.X509KeyPair(pem, pem)
		s.check(err)
		if err := s.greetClusterPort("k1", pair); strings.Contains(fmt.Sprint(err), "remote error: tls") != rejected {
			t.Errorf("the certificate in %s: %v", dir, err)
		}
	}
	// A new broker cannot join with the old gossip key, and joins without a restart once it has the
	// new one.
	s.sh("kctl cluster certs k4 --install-dir /etc/karst/certs; cp -r certs/k4 k4; cp before/gossip.key k4\n" +
		"tar -C k4 -c . | ssh k4 'install -d -o karst /etc/karst/certs; sudo -u karst tar -C /etc/karst/certs -x'")
	s.serve("k4", "sudo -u karst kctl serve --config /etc/karst/certs/server.properties --data /var/lib/karst "+
		"--listen SASL_SSL://k4:9092 --join k1:7946,k2:1,nowhere:7946")
	s.awaitReasons("k4", "k1:7946: its gossip key", "k2:1: connection refused", "nowhere:7946: the host name cannot be resolved")
	s.sh("ssh k4 'cat >/etc/karst/certs/gossip.key' <certs/k4/gossip.key; kctl cluster health --wait --brokers 4")
}

// greetClusterPort presents a certificate, sends an invalid stream type, and returns the resulting
// error.
func (s *site) greetClusterPort(host string, pair tls.Certificate) error {
	c, err := s.dial(e2ekit.Within(s.t), "tcp", host+":9093")
	s.check(err)
	defer func() { _ = c.Close() }() // the broker has closed it
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.read("certs/cluster-ca.pem")))
	secure := tls.Client(c, &tls.Config{
		RootCAs: roots, ServerName: host,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil },
	})
	s.check(secure.Handshake())
	_, _ = secure.Write([]byte{0}) // may fail after a rejection; the read returns the reason
	_, err = secure.Read(make([]byte, 1))
	return err
}

// TestSecuringARunningCluster follows the manual's steps with a client on every port.
func TestSecuringARunningCluster(t *testing.T) {
	testkit.SlowParallel(t)
	s := newSite(t, siteOptions{})
	for _, host := range []string{"k1", "k2", "k3"} {
		s.startService(host, "listeners=PLAINTEXT://"+host+":9092", "karst.http.addr="+host+":9644",
			"karst.registry.addr="+host+":8081", "karst.rest.addr="+host+":8082",
			"karst.bootstrap.expect=3", "karst.join=k1:7946,k2:7946,k3:7946",
			"offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0")
	}
	s.sh("kctl cluster health -b k1:9092 --wait --brokers 3; kctl topic create -b k1:9092 plain secure logs -p 3 -r 3")
	testkit.Eventually(t, "k3 is ready", func() bool { return strings.HasPrefix(s.get("http://k3:9644/readyz"), "200") })
	d, finish := s.load("plain", "9092", s.dialer(nil))
	read := e2ekit.FollowInGroup(t, "plain", s.dialer(nil), kgo.SeedBrokers("k1:9092", "k2:9092"))
	served, stop := s.httpClients("http", "k1", "k2", "k3")
	move := func(scheme string, hosts ...string) {
		stop()
		served, stop = s.httpClients(scheme, hosts...)
		served()
	}
	s.follow(s.section("security.md", "Secure a running cluster"), func(block string) {
		d.AwaitAcks(20)
		served()
		switch { // what the text before the block requires of the clients
		case strings.Contains(block, "only=k3"):
			move("http", "k1", "k2")
		case strings.Contains(block, "only='k1 k2'"):
			move("https", "k3")
		case strings.Contains(block, "roll listeners=PLAINTEXT"):
			move("https", "k1", "k2", "k3")
		case strings.Contains(block, "roll listeners=SASL_SSL"):
			finish()
			read(d.AcknowledgedCount())
			d, finish = s.load("secure", "9094", s.authOptions("admin")...)
			read = e2ekit.FollowInGroup(t, "secure", append(s.authOptions("admin"), kgo.SeedBrokers("k1:9094", "k2:9094"))...)
		}
	})
	finish()
	read(d.AcknowledgedCount())
	if c, err := s.dial(e2ekit.Within(t), "tcp", "k1:9092"); err == nil {
		t.Errorf("the plain listener is still open: %v", c.Close())
	}
	served()
	for _, page := range []string{"9644/topics", "8081/subjects", "8082/v1/topics"} {
		e2ekit.RequireText(t, s.get("https://k3:"+page), "401")
	}
	e2ekit.RequireText(t, s.sh("kctl doctor --security"), "nothing to do")
}
