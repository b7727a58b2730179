//go:build ostest

package process

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// TestPackagePageWithUpgrade follows "A cluster from packages" in docs/install.md under load, on
// machines with systemd. The first package holds this build, or the last release.
func TestPackagePageWithUpgrade(t *testing.T) {
	testkit.Slow(t)
	debian, deb := os.Getenv("SYSTEMD_ROOT"), os.Getenv("SYSTEMD_PACKAGE")
	if debian == "" || deb == "" {
		testkit.Unable(t, "scripts/systemd.sh runs this test")
	}
	commit, released := proc.LastRelease(t)
	for _, first := range []struct{ name, kctl string }{{commit, released}, {"current", proc.Binary(t)}} {
		t.Run(first.name, func(t *testing.T) {
			p := &packageSite{site: newSite(t, siteOptions{debian: debian})}
			defer p.showJournals()
			p.makePackages(deb, first.kctl)
			p.followPage()
		})
	}
}

// packageSite brings about what each step of the page presumes, and checks the step before it.
type packageSite struct {
	*site
	load *workload.Load
	read func(records int)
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

// makePackages gives the administrator the two files that the page names. The first has another
// binary, and other shipped settings, about which dpkg would ask at the upgrade.
func (p *packageSite) makePackages(deb, kctl string) {
	p.sh(fmt.Sprintf(`cp '%s' karst_0.7.0_amd64.deb; dpkg-deb --raw-extract karst_0.7.0_amd64.deb first
		install '%s' first/usr/bin/kctl; sed -i /^#/d first/etc/karst/server.properties; rm first/DEBIAN/md5sums
		sed -i 's/^Version: .*/Version: 0.6.0/' first/DEBIAN/control
		dpkg-deb -Znone --build first karst_0.6.0_amd64.deb`, deb, kctl))
}

func (p *packageSite) followPage() {
	page, err := os.ReadFile("../../docs/install.md")
	p.check(err)
	_, section, _ := strings.Cut(string(page), "\n## A cluster from packages\n")
	section, _, _ = strings.Cut(section, "\n## ")
	section = strings.NewReplacer("decommission 4", "decommission 4 --yes",
		"recover --forget-cluster", "recover --forget-cluster --yes").Replace(section) // nobody types an answer
	steps := []struct {
		block  string
		before func()
	}{
		{"ssh $k sudo systemctl restart", p.startLoad},
		{"karst_0.7.0", p.renewCertificates},
		{"add_broker k4 4", p.checkUpgradeAndRefusedShrink},
		{"decommission 4", func() { p.demandReplicasOn(4) }},
		{"ssh k2 sudo systemctl restart", p.loseDisk},
		{"add_broker k3 3", p.loseMachine},
		{"--forget-cluster", p.startAlone},
	}
	p.follow(section, func(block string) {
		if p.load != nil {
			p.load.Progress(20)
		}
		if len(steps) > 0 && strings.Contains(block, steps[0].block) {
			steps[0].before()
			steps = steps[1:]
		}
	})
	if len(steps) > 0 {
		p.t.Fatalf("the page has no block with %q", steps[0].block)
	}
	p.sh(`test "$(kctl cluster members -o name | xargs)" = "1 2 3 5"
		ssh k4 'sudo find /var/lib/karst -path "*.old/alone-0/*.log" -size +0' | grep .`)
	p.demandServiceOwnsData("k4")
	p.checkRecords()
}

// startLoad lets franz-go and kcat write about 20 records a second each. Those of kcat are long,
// because it waits for a kilobyte of input.
func (p *packageSite) startLoad() {
	p.sh("ssh k1 grep -x 127.0.1.1.k1 /etc/hosts; kctl topic create load kcat -p 6")
	demandText(p.t, p.get("https://k1:9644/topics"), "401")
	p.sh(`printf '%s\n' bootstrap.servers=k1:9092,k2:9092,k3:9092 security.protocol=SASL_SSL ssl.ca.location=certs/ca.pem \
			sasl.mechanism=SCRAM-SHA-512 sasl.username=admin sasl.password=$(<admin.pw) >kcat.conf
		numbers() { n=0; until [ -e stop ]; do printf '%-1024d\n' $((++n)); sleep 0.05; done; echo $n >sent; }
		(set +e; numbers | kcat -F kcat.conf -P -E -t kcat -X enable.idempotence=true; echo $? >status) &>kcat.log &`)
	seeds := &proc.Cluster{Brokers: []*proc.Broker{{Addr: "k1:9092"}, {Addr: "k2:9092"}, {Addr: "k3:9092"}}}
	p.load = drive(p.t, seeds, "load", 6, 20, p.login("admin")...)
	p.read = followInGroup(p.t, "load", append(p.login("admin"), kgo.SeedBrokers(seeds.Bootstrap()...))...)
	p.load.Progress(20)
}

func (p *packageSite) checkRecords() {
	p.load.Progress(20)
	p.load.Verify("k1:9092")
	p.load.DemandNoErrors()
	p.read(p.load.Acknowledged())
	p.t.Logf("longest time without an acknowledgement: %s", p.load.LongestPause())
	p.t.Log("records of kcat: ", p.sh(`touch stop; until [ -s status ]; do sleep 0.1; done
		[ $(<status) = 0 ] || { cat kcat.log; exit 1; }
		kcat -q -F kcat.conf -C -e -t kcat | tr -d ' ' | sort -n | diff - <(seq $(<sent)); cat sent`))
}

func (p *packageSite) renewCertificates() {
	renewal, _, _ := strings.Cut(p.section("credentials.md", "Renew certificates"), "\n### ")
	p.sh("cp certs/k1/listener.pem old.pem")
	p.follow(renewal, func(string) {})
	p.sh(`new=$(ssh k1 sudo cat /etc/karst/certs/listener.pem); test "$new" != "$(<old.pem)"; kctl check cert`)
}

func (p *packageSite) checkUpgradeAndRefusedShrink() {
	p.sh(`for k in k1 k2 k3; do
		ssh $k dpkg-query -W karst | grep -F 0.7.0
		ssh $k 'sudo cmp /proc/$(systemctl show -P MainPID karst)/exe /usr/bin/kctl'
	done`)
	said, err := p.try("kctl cluster decommission 3 --yes")
	if err == nil {
		p.t.Fatalf("three replicas were left to two brokers:\n%s", said)
	}
	p.t.Log(said)
	demandText(p.t, said, "no other broker")
	p.sh("kctl cluster health --wait --brokers 3")
	p.demandReplicasOn(3)
}

func (p *packageSite) demandReplicasOn(id int) {
	p.t.Helper()
	p.sh(fmt.Sprintf("ssh k%d 'sudo find /var/lib/karst/log -path \"*/load-?/*.log\" -size +0' | grep .", id))
}

// loseDisk kills k2's broker, and leaves it a data directory as mkfs makes one.
func (p *packageSite) loseDisk() {
	p.sh(`if ssh k4 systemctl is-active karst; then exit 1; fi
		ssh k2 'sudo systemctl kill -s KILL karst && sudo systemctl stop karst &&
			sudo rm -r /var/lib/karst && sudo mkdir -p /var/lib/karst/lost+found'`)
	p.load.Progress(20)
}

// loseMachine replaces k3, and first gets its id wrong.
func (p *packageSite) loseMachine() {
	p.demandReplicasOn(2)
	p.sh("boot 3")
	if said, err := p.try("add_broker k3 -1"); err == nil {
		p.t.Fatalf("the empty broker has started without an id:\n%s", said)
	}
	demandText(p.t, p.sh("ssh k3 'sudo systemctl stop karst && sudo journalctl -u karst -o cat'"), "set node.id=3")
	p.load.Progress(20)
}

// startAlone starts a new k4 as the package ships it, and writes a record there. Root then
// damages and repairs that log, and the service must start on the result.
func (p *packageSite) startAlone() {
	p.demandReplicasOn(3)
	p.sh(`boot 4; install_package k4
		ssh k4 'sudo systemctl enable --now karst && kctl topic create alone -p 1 && echo mine | kctl produce alone'`)
	demandText(p.t, p.sh(on("k4", `sudo systemctl stop karst && umask 077 &&
		printf X | sudo dd of=/var/lib/karst/log/alone-0/00000000000000000000.log bs=1 seek=68 conv=notrunc &&
		sudo kctl storage repair --data /var/lib/karst --yes && sudo systemctl start karst &&
		echo again | kctl produce alone`)), "1 damaged place given up")
	p.demandServiceOwnsData("k4")
}

func (p *packageSite) demandServiceOwnsData(host string) {
	p.t.Helper()
	if others := p.sh(on(host, "sudo find /var/lib/karst ! -user karst")); others != "" {
		p.t.Errorf("the service does not own:\n%s", others)
	}
}
