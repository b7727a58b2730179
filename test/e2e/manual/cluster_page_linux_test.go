//go:build ostest

package manual

import (
	"bytes"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// TestClusterPage follows docs/cluster.md in order and under load, on machines with systemd.
func TestClusterPage(t *testing.T) {
	p := newPackageSite(t)
	defer p.showJournals()
	p.step("Set up the cluster")
	p.sh(`test -z "$(KCTL_PROFILE= kctl profile current -o name)"
		for k in k1 k2 k3; do test "$(ssh $k sudo journalctl -u karst | grep -c 'Started karst')" = 1; done
		cp certs/admin.pw .`)
	p.startLoad()
	p.step("Add an application")
	p.step("Create a backup")
	p.requireWrongFilesRejected()
	p.sh("boot 1")
	p.step("Replace a machine")
	p.requireReplicasOn(1)
	p.startAlone()
	p.step("Add a machine")
	p.requireReplicasOn(4)
	p.sh(`ssh k4 'sudo find /var/lib/karst -path "*.old/alone-0/*.log" -size +0' | grep .`)
	p.requireServiceOwnsData("k4")
	p.sh("mkdir stale; cp -r certs cluster.properties stale; echo log.retention.hours=336 >>cluster.properties")
	p.step("Change a setting")
	p.sh("for id in 1 2 3 4; do kctl config get broker $id | grep 'log.retention.hours.* 336'; done")
	p.sendStaleCopy()
	p.sh("cp certs/k1/listener.pem old.pem")
	p.step("Renew the certificates")
	p.awaitRenewal()
	p.step("Restore a topic")
	p.sh(`test "$(kctl consume orders-restored -s start --exit -o value)" = hello`)
	p.step("Remove a machine")
	p.requireShrinkRejected()
	p.replaceDisk()
	p.sh("boot 4")
	p.step("Add a machine")
	p.sh(`test "$(kctl cluster members -o name | xargs)" = "1 2 3 4"`)
	p.checkRecords()
}

// TestClusterPageAdoptsARelease upgrades a cluster that was set up by hand, and moves it to the
// steps of docs/cluster.md under load.
func TestClusterPageAdoptsARelease(t *testing.T) {
	p := newPackageSite(t)
	defer p.showJournals()
	p.makeOldPackage(proc.PreviousReleaseBinary(t))
	byHand, err := os.ReadFile("testdata/site/manual-setup.sh")
	p.check(err)
	p.sh("RECEIVER=http://" + receiver + "\n" + string(byHand))
	p.startLoad()
	p.follow(p.text("Add an application")+p.text("Create a backup"), nil)
	p.sh("export PACKAGE=karst_0.9.0_amd64.deb")
	p.follow(strings.ReplaceAll(p.text("Upgrade the package"), "$(cat certs/hosts)", "k1 k2 k3"), nil)
	p.sh(`for k in k1 k2 k3; do
		ssh $k dpkg-query -W karst | grep -F 0.9.0
		ssh $k 'sudo cmp /proc/$(systemctl show -P MainPID karst)/exe /usr/bin/kctl'
	done`)
	p.follow(p.text("Adopt a cluster"), func(block string) {
		if strings.Contains(block, "kctl cluster setup") {
			p.requireFailure("kctl cluster setup", "karst.notify.url=...")
			p.follow(shellBlock.FindString(p.text("Set up the cluster")), nil)
			p.requireFailure("kctl cluster setup",
				"missing from cluster.properties or have different values there: log.retention.hours=999")
			p.sh("echo log.retention.hours=999 >>cluster.properties")
		}
	})
	p.requireProductionReady()
	p.sh("boot 1")
	p.step("Replace a machine")
	p.sh("kctl config get broker 3 | grep 'listeners.*k1:9092'")
	p.step("Restore a topic")
	p.sh(`test "$(kctl consume orders-restored -s start --exit -o value)" = hello`)
	p.step("Create a backup")
	p.checkRecords()
}

// receiver is the S3 server and the webhook, on the administrator's machine.
const receiver = "10.0.0.100:9000"

// packageSite has the prerequisites of docs/cluster.md.
type packageSite struct {
	*site
	load *workload.Load
	read func(records int)
}

func newPackageSite(t *testing.T) *packageSite {
	testkit.Slow(t)
	debian, deb := os.Getenv("SYSTEMD_ROOT"), os.Getenv("SYSTEMD_PACKAGE")
	if debian == "" || deb == "" {
		testkit.SkipOrFail(t, "scripts/systemd.sh runs this test")
	}
	p := &packageSite{site: newSite(t, siteOptions{debian: debian})}
	p.sh("cp '" + deb + "' karst_0.9.0_amd64.deb")
	routes := http.NewServeMux()
	routes.Handle("/", s3test.Start(t))
	routes.HandleFunc("/hook", func(http.ResponseWriter, *http.Request) {})
	routes.HandleFunc("/heartbeat", func(http.ResponseWriter, *http.Request) {})
	server := &httptest.Server{Config: &http.Server{Handler: routes}}
	p.check(p.inNetwork(func() (err error) {
		server.Listener, err = net.Listen("tcp", receiver)
		return err
	}))
	server.Start()
	t.Cleanup(server.Close)
	return p
}

// text returns a section of the page, with this site's addresses and with its prompt confirmed.
func (p *packageSite) text(heading string) string {
	return strings.NewReplacer("https://s3.example.com", "http://"+receiver, "https://chat.example.com", "http://"+receiver,
		"https://monitor.example.com", "http://"+receiver,
		"decommission 4", "decommission 4 --yes").Replace(p.section("cluster.md", heading))
}

func (p *packageSite) step(heading string) {
	p.t.Helper()
	p.follow(p.text(heading), nil)
	p.requireProductionReady()
	if p.load != nil {
		p.load.AwaitAcks(20)
	}
}

// requireProductionReady checks that the doctor passes immediately, and that no broker differs. It
// also checks that the machines protect their secrets, and have none of the administrator's.
func (p *packageSite) requireProductionReady() {
	p.t.Helper()
	if printedText := p.sh("kctl doctor --production"); strings.Contains(printedText, "-differ") {
		p.t.Fatal(printedText)
	}
	p.sh(`shared() { ssh $1 sudo grep -Ev '"^(node.id|broker.rack|listeners|karst.http.addr)="' /etc/karst/server.properties; }
		for k in $(cat certs/hosts); do
			diff <(shared k1) <(shared $k)
			ssh $k sudo cat /etc/karst/certs/store.key | cmp - certs/store.key
			test -z "$(ssh $k "sudo find /etc/karst -type f -perm /007 ! -name '*.dpkg-*' -o -name '*ca.key'
				sudo grep -rlF $(<certs/admin.pw) /etc/karst")"
		done`)
}

func (p *packageSite) requireFailure(script, reason string) {
	p.t.Helper()
	printedText, err := p.try(script)
	if err == nil {
		p.t.Fatalf("%s has succeeded:\n%s", script, printedText)
	}
	e2ekit.RequireText(p.t, printedText, reason)
}

// requireWrongFilesRejected sends a running broker the files that a mistake or a lost directory
// would produce.
func (p *packageSite) requireWrongFilesRejected() {
	const sums = "ssh k2 'sudo find /etc/karst -type f -exec sha256sum {} +'"
	before := p.sh(sums)
	p.sh(`kctl cluster setup k1=a k2=b k3=c --dir other --name other
		cp -r certs/k2 rekeyed; cp other/store.key rekeyed
		cp -r certs/k2 moved; echo karst.data=/srv/karst >>moved/server.properties`)
	for dir, reason := range map[string]string{
		"other/k2": "another cluster", "certs/k3": "another broker", "rekeyed": "store.key does not contain",
		"moved": "data is in /var/lib/karst", "certs": "has no server.properties",
	} {
		p.requireFailure("tar -C "+dir+" -c . | ssh k2 sudo karst-configure", reason)
	}
	if after := p.sh(sums); after != before {
		p.t.Fatalf("the files were\n%s\nand are\n%s", before, after)
	}
}

// sendStaleCopy installs files from an outdated copy of the directory, and then the current ones.
// karst-configure must list the settings that differ, but no part of their values.
func (p *packageSite) sendStaleCopy() {
	p.sh(`printf '%s\n' karst.memory.limit=2GiB 'ssl.key.password=hunter1\' '  hunter2=' >>stale/cluster.properties
		(cd stale; kctl cluster setup)`)
	install := func(dir, added, changed, removed string) {
		printedText := p.sh("tar -C " + dir + "/k1 -c . | ssh k1 sudo karst-configure")
		want := fmt.Sprintf("k1 has the files of broker 1; restart the broker to apply the changed settings\n"+
			"  added: %s\n  changed: %s\n  removed: %s", added, changed, removed)
		if strings.TrimSpace(printedText) != want {
			p.t.Fatalf("got\n%s\nwant\n%s", printedText, want)
		}
	}
	install("stale/certs", "ssl.key.password", "karst.memory.limit", "log.retention.hours")
	install("certs", "log.retention.hours", "karst.memory.limit", "ssl.key.password")
}

func (p *packageSite) showJournals() {
	if !p.t.Failed() {
		return
	}
	for id := 1; id <= 4; id++ {
		journal, _ := p.try(fmt.Sprintf("ssh k%d sudo journalctl -u karst -o cat -n 40", id)) // it has the error
		p.t.Logf("k%d:\n%s", id, journal)
	}
}

// makeOldPackage makes a package with another binary, and with other shipped settings, about which
// dpkg would ask at the upgrade.
func (p *packageSite) makeOldPackage(kctl string) {
	p.sh(fmt.Sprintf(`dpkg-deb --raw-extract karst_0.9.0_amd64.deb first
		install '%s' first/usr/bin/kctl; sed -i /^#/d first/etc/karst/server.properties
		rm first/DEBIAN/md5sums
		sed -i 's/^Version: .*/Version: %s/' first/DEBIAN/control
		dpkg-deb -Znone --build first previous.deb`, kctl, proc.PreviousVersion))
}

// startLoad lets franz-go and kcat write about 20 records a second each. Those of kcat are long,
// because it waits for a kilobyte of input.
func (p *packageSite) startLoad() {
	p.sh("ssh k1 grep -x 127.0.1.1.k1 /etc/hosts; kctl topic create load kcat -p 6")
	e2ekit.RequireText(p.t, p.get("https://k1:9644/topics"), "401")
	p.sh(`printf '%s\n' bootstrap.servers=k1:9092,k2:9092,k3:9092 security.protocol=SASL_SSL ssl.ca.location=certs/ca.pem \
			sasl.mechanism=SCRAM-SHA-512 sasl.username=admin sasl.password=$(<admin.pw) >kcat.conf
		numbers() { n=0; until [ -e stop ]; do printf '%-1024d\n' $((++n)); sleep 0.05; done; echo $n >sent; }
		(set +e; numbers | kcat -F kcat.conf -P -E -t kcat -X enable.idempotence=true; echo $? >status) &>kcat.log &`)
	seeds := &proc.Cluster{Brokers: []*proc.Broker{{Addr: "k1:9092"}, {Addr: "k2:9092"}, {Addr: "k3:9092"}}}
	p.load = e2ekit.Drive(p.t, seeds, "load", 6, 20, p.authOptions("admin")...)
	p.read = e2ekit.FollowInGroup(p.t, "load", append(p.authOptions("admin"), kgo.SeedBrokers(seeds.BootstrapServers()...))...)
	p.load.AwaitAcks(20)
}

func (p *packageSite) checkRecords() {
	p.load.AwaitAcks(20)
	p.load.Verify("k1:9092")
	p.load.RequireNoErrors()
	p.read(p.load.AcknowledgedCount())
	p.t.Logf("longest time without an acknowledgement: %s", p.load.LongestStall())
	p.t.Log("records of kcat: ", p.sh(`touch stop; until [ -s status ]; do sleep 0.1; done
		[ $(<status) = 0 ] || { cat kcat.log; exit 1; }
		kcat -q -F kcat.conf -C -e -t kcat | tr -d ' ' | sort -n | diff - <(seq $(<sent)); cat sent`))
}

// awaitRenewal waits until each broker shows the certificate that is in its directory.
func (p *packageSite) awaitRenewal() {
	p.requireFailure("cmp old.pem certs/k1/listener.pem", "differ")
	for host := range strings.FieldsSeq(p.site.read("certs/hosts")) {
		want, _ := pem.Decode([]byte(p.site.read("certs/" + host + "/listener.pem")))
		config := p.trust()
		config.ServerName = host
		testkit.AwaitCostly(p.t, func() error {
			c, err := p.dial(p.t.Context(), "tcp", host+":9092")
			p.check(err)
			secure := tls.Client(c, config)
			p.check(errors.Join(secure.Handshake(), secure.Close()))
			shown := secure.ConnectionState().PeerCertificates[0].Raw
			return testkit.ErrorUnless(bytes.Equal(shown, want.Bytes), "%s shows its old certificate", host)
		})
	}
}

func (p *packageSite) requireShrinkRejected() {
	p.requireFailure("ssh k4 systemctl is-active karst", "inactive")
	p.requireFailure("kctl cluster decommission 3 --yes", "no other broker")
	p.sh("kctl cluster health --wait --brokers 3")
	p.requireReplicasOn(3)
}

func (p *packageSite) requireReplicasOn(id int) {
	p.t.Helper()
	p.sh(fmt.Sprintf("ssh k%d 'sudo find /var/lib/karst/log -path \"*/load-?/*.log\" -size +0' | grep .", id))
}

// replaceDisk kills k2's broker, and starts it on a data directory as mkfs makes one.
func (p *packageSite) replaceDisk() {
	p.sh(`ssh k2 'sudo systemctl kill -s KILL karst && sudo systemctl stop karst &&
			sudo find /var/lib/karst -mindepth 1 -delete && sudo chown root: /var/lib/karst &&
			sudo mkdir /var/lib/karst/lost+found'`)
	p.load.AwaitAcks(20)
	p.sh("ssh k2 sudo systemctl start karst; kctl cluster health --wait")
	p.requireReplicasOn(2)
}

// startAlone starts k4 as the package ships it, and writes a record there. Root then corrupts and
// repairs that log, and the service must start on the result. Finally its data directory is moved
// away, as docs/install.md describes.
func (p *packageSite) startAlone() {
	p.sh(`ssh k4 'cat >package.deb && sudo apt-get install -y ./package.deb' <$PACKAGE
		ssh k4 'sudo systemctl enable --now karst && kctl topic create alone -p 1 && echo mine | kctl produce alone'`)
	e2ekit.RequireText(p.t, p.sh(on("k4", `sudo systemctl stop karst && umask 077 &&
		printf X | sudo dd of=/var/lib/karst/log/alone-0/00000000000000000000.log bs=1 seek=68 conv=notrunc &&
		sudo kctl storage repair --data /var/lib/karst --yes && sudo systemctl start karst &&
		echo again | kctl produce alone`)), "1 corrupt region discarded")
	p.requireServiceOwnsData("k4")
	p.requireFailure("tar -C certs/k1 -c . | ssh k4 sudo karst-configure", "another cluster")
	p.follow(strings.ReplaceAll(p.section("install.md", "Linux packages"), "--forget-cluster", "--forget-cluster --yes"), nil)
}

func (p *packageSite) requireServiceOwnsData(host string) {
	p.t.Helper()
	if others := p.sh(on(host, "sudo find /var/lib/karst ! -user karst")); others != "" {
		p.t.Errorf("the service does not own:\n%s", others)
	}
}
