//go:build zones && linux

package zones

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

var ca = certstest.NewCA("zones")

type karst struct{ s *zonedCluster }

func startKarst(t *testing.T, l layout) *zonedCluster {
	s := newZonedCluster(t, l)
	k := karst{s}
	s.brokerProgram, s.karst = k, proc.NewClusterOf(t, l.size, func(id int) proc.Options {
		o := k.place(id)
		o.Data, o.Binary, o.Quiet = s.data(id), l.binary, true
		o.Settings = []string{"broker.rack=" + s.rack(id), fmt.Sprint("offsets.topic.num.partitions=", groups)}
		return o
	})
	s.karst.ExpectNoLoss()
	s.heal()
	s.awaitFullyRecovered()
	s.startLoad()
	return s
}

func (k karst) place(id int) proc.Options {
	o := network.BrokerOptionsForHost(k.s.hosts[id-1])
	if k.s.named {
		o.Host = k.s.names[id-1]
	}
	return o
}

func (k karst) launch(id int) {
	b, o := k.s.karst.Broker(id), k.place(id)
	if b.Running() {
		return
	}
	b.MoveToHost(o.Namespace, o.Host)
	if k.s.tls {
		k.secure(b, k.s.names[id-1], o.Host)
	}
	k.s.spawn(id, b.StartWithoutWaiting)
}

// secure encrypts the cluster port, the gossip and the load's listener.
func (k karst) secure(b *proc.Broker, name, host string) {
	t := k.s.t
	own := ca.Issue(name, func(c *x509.Certificate) {
		c.DNSNames = []string{name}
		if host != name {
			c.IPAddresses = []net.IP{net.ParseIP(host)}
		}
	})
	pem := certstest.WriteTempFile(t, own.KeyPEM+own.CertPEM)
	b.Listeners = "PLAINTEXT://" + b.Addr + ",SSL://" + host + ":9094"
	b.AddSettings("ssl.keystore.location=" + pem)
	b.EncryptPeers(pem, certstest.WriteTempFile(t, ca.CertPEM))
}

func (k karst) kill(id int)                     { k.s.karst.Broker(id).Kill() }
func (karst) peerPorts() []int                  { return []int{9093} }
func (karst) syncSetting() (name, value string) { return "karst.durability", "fsync" }

// Texts in the brokers' logs.
const (
	logImpaired   = " is impaired" // a broker or a link
	logFenced     = "broker is fenced"
	logController = "this broker is the controller"
)

// logged returns the lines with one of some texts that Karst's brokers have logged since a time.
func (s *zonedCluster) logged(since time.Time, texts ...string) (lines string) {
	if s.karst == nil {
		return ""
	}
	for i, b := range s.karst.Brokers {
		for line := range strings.Lines(b.Log()) {
			if !slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(line, text) }) {
				continue
			}
			var entry struct{ Time time.Time }
			if json.Unmarshal([]byte(line), &entry) != nil || entry.Time.After(since) {
				lines += fmt.Sprintf("broker %d: %s", i+1, line)
			}
		}
	}
	return lines
}

// The ids of the findings that report a fault.
const (
	brokerImpaired = "broker-impaired"
	linkImpaired   = "link-impaired"
	brokerDown     = "broker-down"
)

// diagnosis is how doctor must report a fault: with one of the findings, which may name only these
// brokers.
type diagnosis struct {
	brokers  []int
	findings []string
}

// expectHealthy fails the test unless nothing is impaired at the deadline.
func (s *zonedCluster) expectHealthy(deadline time.Time) {
	s.t.Helper()
	if s.karst == nil {
		return
	}
	for _, id := range []string{brokerImpaired, linkImpaired} {
		s.expect(until(deadline, func() bool {
			found, _, checked := s.karst.Findings(id)
			return checked && len(found) == 0
		}), "doctor still finds %s, or cannot check it", id)
	}
	s.karst.AwaitHealth()
}

// brokerOrRack matches the id of a broker, or a rack.
var brokerOrRack = regexp.MustCompile(`\b(\d+|[abc])\b`)

// expectDiagnosis runs doctor until it reports the fault, and fails the test after the deadline.
func (s *zonedCluster) expectDiagnosis(b diagnosis, deadline time.Time) (named bool) {
	s.t.Helper()
	if s.karst == nil {
		return false
	}
	var found []proc.Finding
	named = until(deadline, func() bool {
		return slices.ContainsFunc(b.findings, func(id string) bool {
			found, _, _ = s.karst.Findings(id)
			return len(found) > 0
		})
	})
	s.expect(named, "doctor finds none of %v", b.findings)
	for _, f := range found {
		s.logf("doctor: %s, %s: %s", f.ID, f.Subject, f.Evidence)
		about := brokerOrRack.FindAllString(f.Subject, -1)
		if f.ID == linkImpaired {
			links, _, _ := strings.Cut(f.Evidence, ";")
			about = brokerOrRack.FindAllString(links, -1)
		}
		innocent := func(text string) bool {
			return !slices.ContainsFunc(b.brokers, func(id int) bool { return strconv.Itoa(id) == text || s.rack(id) == text })
		}
		s.expect(len(about) > 0 && !slices.ContainsFunc(about, innocent), "doctor blames %v, not %v", about, b.brokers)
	}
	return named
}
