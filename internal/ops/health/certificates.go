package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The states of a certificate.
const (
	CertValid           = "valid"
	CertExpiring        = "expiring"
	CertRenewalRejected = "renewal-rejected"
	CertInvalid         = "invalid"
	CertExpired         = "expired"
)

// CertificateState is the worst state that applies to a certificate.
func CertificateState(c kctlmsg.Certificate, now time.Time) string {
	switch {
	case now.After(c.Expires):
		return CertExpired
	case c.Fault != "":
		return CertInvalid
	case c.Rejected:
		return CertRenewalRejected
	case c.Expiring:
		return CertExpiring
	}
	return CertValid
}

const (
	renewalSteps    = "docs/credentials.md#rotate-broker-certificates"
	renewCertAdvice = "get a new certificate from your CA. If you created the certificate with `kctl cluster setup` or " +
		"`kctl cluster certs`, rerun that command in the same directory instead. Then replace the broker's " +
		"certificate files; no restart is needed. See " + renewalSteps
	fixHandshakesAdvice = "give each broker a valid certificate with its full chain (karst.cluster.tls.cert), and make " +
		"sure that every broker trusts the issuing CA (karst.cluster.tls.ca); no restart is needed. Also check that " +
		"the brokers' clocks are correct. See " + renewalSteps
	renewCAAdvice = "renew the CA certificate, and install it in the key stores and trust stores that contain the old one; " +
		"to rotate to a new CA instead, see docs/credentials.md"
)

// eachCertificate returns a check function that applies a rule to each certificate of each broker.
func eachCertificate(rule func(c kctlmsg.Certificate, now time.Time) (Finding, bool)) func(*Snapshot) []Finding {
	return func(s *Snapshot) (out []Finding) {
		for _, m := range s.RegisteredBrokers() {
			for _, c := range m.Node.Certificates {
				now := s.Taken
				if c.Expired && !now.After(c.Expires) { // the broker's clock counts too; UnhealthyFindings has no other
					now = c.Expires.Add(time.Second)
				}
				if f, applies := rule(c, now); applies {
					f.Subject, f.Evidence = FindingSubjectForBroker(m.ID), "the certificate of "+portName(c.Listener)+" "+f.Evidence
					out = append(out, f)
				}
			}
		}
		return out
	}
}

// portName describes the listener of a certificate. A bare name such as SSL would read as a protocol.
func portName(listener string) string {
	switch listener {
	case kctlmsg.ClusterListener:
		return "the cluster port"
	case config.HTTPListener:
		return "the HTTP port"
	}
	return "listener " + listener
}

func expiryText(end, now time.Time) string {
	if now.After(end) {
		return "expired at " + end.UTC().Format(time.DateTime)
	}
	return "expires at " + end.UTC().Format(time.DateTime)
}

func expiryFinding(severity Severity, ofLeaf, dueCA, fix string) Finding {
	if dueCA != "" {
		return Finding{Severity: severity, Evidence: "requires a CA renewal: " + dueCA, Fix: renewCAAdvice}
	}
	return Finding{Severity: severity, Evidence: ofLeaf, Fix: fix}
}

func certificateExpired(c kctlmsg.Certificate, now time.Time) (Finding, bool) {
	f := expiryFinding(Critical, expiryText(c.Expires, now), c.DueCA, renewCertAdvice)
	f.unhealthy = c.Expired
	return f, now.After(c.Expires)
}

func certificateExpiring(c kctlmsg.Certificate, now time.Time) (Finding, bool) {
	return expiryFinding(Warning, expiryText(c.Expires, now), c.DueCA, renewCertAdvice), c.Expiring && !now.After(c.Expires)
}

func certificateInvalid(c kctlmsg.Certificate, now time.Time) (Finding, bool) {
	f := Finding{Severity: Critical, Evidence: "is in use, but fails verification: " + c.Fault, Fix: renewCertAdvice}
	return f, CertificateState(c, now) == CertInvalid
}

func renewalRejected(c kctlmsg.Certificate, now time.Time) (Finding, bool) {
	fix := "correct the new certificate files, or restore the old ones. Do this before the next restart, unless " +
		"you want the broker to load the rejected files. See "
	if now.After(c.Expires) {
		fix = "correct the new certificate files. See "
	}
	return Finding{
		Severity: Warning,
		Evidence: expiryText(c.Expires, now) + ", and remains in use because the new certificate files were rejected: " +
			cmp.Or(c.Rejection, "see the broker's log for the reason"),
		Fix: fix + renewalSteps,
	}, c.Rejected
}

// issuerUnknown reports a certificate that clients may not trust. It is a warning only after a
// rotation, because many brokers have never been configured with the root certificate of their own
// chain.
func issuerUnknown(c kctlmsg.Certificate, _ time.Time) (Finding, bool) {
	f := Finding{
		Severity: Info, Evidence: "may be rejected by clients: " + c.Doubt,
		Fix: "add the full CA chain, including the root certificate, to the key store",
	}
	if c.NewIssuer {
		f.Severity, f.Fix = Warning, "if clients cannot connect, add the missing intermediate certificate, "+
			"distribute the new CA to the clients, or restore the old certificate files. If clients can connect, "+
			"no action is needed: this warning clears one day after the certificate rotation"
	}
	return f, c.Doubt != "" && !c.Weak
}

func certificateWeak(c kctlmsg.Certificate, _ time.Time) (Finding, bool) {
	return Finding{
		Severity: Warning, Evidence: "may be rejected by clients: " + c.Doubt,
		Fix: "replace the certificate in the key store with one that has a strong key, a strong signature " +
			"algorithm and the key usage digitalSignature",
	}, c.Weak
}

// clientsAtRisk lists the client certificates that are untrusted, or else those that expire soon.
// Each subject appears once, with the certificate that expires first on any broker.
func (c Cluster) clientsAtRisk(untrusted bool) (all []kctlmsg.ClientCertificate) {
	for _, m := range c.RegisteredBrokers() {
		all = append(all, m.Node.ClientCertificates...)
	}
	all = slices.DeleteFunc(all, func(x kctlmsg.ClientCertificate) bool { return x.Untrusted != untrusted })
	slices.SortStableFunc(all, func(a, b kctlmsg.ClientCertificate) int {
		return cmp.Or(cmp.Compare(a.Subject, b.Subject), a.Expires.Compare(b.Expires))
	})
	return slices.CompactFunc(all, func(a, b kctlmsg.ClientCertificate) bool { return a.Subject == b.Subject })
}

func clientsExpiring(s *Snapshot) (out []Finding) {
	for _, c := range s.clientsAtRisk(false) {
		f := expiryFinding(Warning, expiryText(c.Expires, s.Taken), c.DueCA, "issue a new client certificate from your CA "+
			"or with `kctl cluster certs --client NAME`, and reconnect the client")
		f.Subject, f.Evidence = "client "+c.Subject, "the client certificate used on "+portName(c.Listener)+" "+f.Evidence
		out = append(out, f)
	}
	return out
}

func clientsUntrusted(s *Snapshot) (out []Finding) {
	for _, c := range s.clientsAtRisk(true) {
		out = append(out, Finding{
			Severity: Warning, Subject: "client " + c.Subject,
			Evidence: "the client's CA was removed from the trust store of " + portName(c.Listener) + ", so the " +
				"client cannot reconnect, but its open connections keep their permissions",
			Fix: "to let the client reconnect, add the CA back to the trust store, or issue a new client " +
				"certificate. To end the client's access instead, run `kctl user revoke " +
				humanize.ShellQuote(c.Subject) + "`. If SASL or a principal mapping rule gives the client a " +
				"different user name, use that name in the command",
		})
	}
	return out
}

// failedHandshake is a connection between two brokers that fails in the TLS handshake.
type failedHandshake struct {
	from, to int32
	reason   string
}

// failedHandshakes uses only what brokers report about their own outgoing connections to registered
// brokers. So an outsider cannot cause a finding by connecting to a cluster port.
func (c Cluster) failedHandshakes() (links []failedHandshake) {
	for _, from := range c.Brokers {
		reasons := c.Nodes[from.ID].RefusedHandshakes
		for _, to := range c.Brokers {
			if reason := reasons[to.ClusterAddr]; reason != "" {
				links = append(links, failedHandshake{from.ID, to.ID, reason})
			}
		}
	}
	return links
}

func handshakesRejected(s *Snapshot) []Finding {
	links := s.failedHandshakes()
	if len(links) == 0 {
		return nil
	}
	var ends []int32
	shown := links[0]
	for _, l := range links {
		ends = append(ends, l.from, l.to)
		if len(l.reason) > len(shown.reason) { // the rejected side gets only the name of a TLS alert
			shown = l
		}
	}
	slices.Sort(ends)
	evidence := fmt.Sprintf("the TLS handshake from broker %d to broker %d is rejected: %s", shown.from, shown.to,
		shown.reason)
	if more := len(links) - 1; more > 0 {
		evidence += "; the handshake also fails on " + humanize.Count(more, "other inter-broker connection")
	}
	return []Finding{{
		Severity: Critical, Subject: "links of " + FormatBrokerIDs(slices.Compact(ends)),
		unhealthy: true, root: true, brokers: []int32{certificateCauseID},
		Evidence: evidence, Fix: fixHandshakesAdvice,
	}}
}

// attributeToCertificates marks the findings that rejected TLS handshakes explain as effects of the
// certificates. Their own advice would be to repair the network, to start a broker that is running,
// or to abandon records.
func (c Cluster) attributeToCertificates(found []Finding) {
	links := c.failedHandshakes()
	if len(links) == 0 {
		return
	}
	explained := map[int32]bool{networkCauseID: true}
	for _, l := range links {
		for _, id := range []int32{l.from, l.to} {
			b, impaired := c.impairment(id)
			explained[id] = !impaired || isUnreachableOrBehind(b)
		}
	}
	for _, bad := range c.unexplainedLinks() {
		if !slices.ContainsFunc(links, func(l failedHandshake) bool { return bad.Involves(l.from) && bad.Involves(l.to) }) {
			explained[networkCauseID] = false
		}
	}
	needLinks := []string{noControllerID, "leader-cut-off", leaderlessID, "under-min-isr", "under-replicated"}
	for i := range found {
		f := &found[i]
		others := slices.DeleteFunc(slices.Clone(f.brokers), func(id int32) bool { return explained[id] })
		if len(others) < len(f.brokers) || len(others) == 0 && slices.Contains(needLinks, f.ID) {
			f.brokers, f.root, f.ownFix = append(others, certificateCauseID), false, false
		}
	}
}
