package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// securityChecks lists the checks that a security review would make. Their findings are only Info,
// because a cluster may run without authentication on purpose, and scripts rely on the exit status
// of `kctl doctor` for such a cluster. Ports that are bound to loopback cause no findings, so a
// developer's broker has none.
func securityChecks() []Check {
	return []Check{
		securityCheck("listener-open", "listeners that accept remote connections without authentication", listenersOpen),
		securityCheck("listener-unencrypted", "listeners with authentication but without TLS", listenersUnencrypted),
		securityCheck("password-in-clear", "listeners that accept passwords or tokens without TLS", passwordsInClear),
		securityCheck("token-unverified", "OAuth tokens whose signature, issuer or audience is not checked",
			tokensUnverified),
		securityCheck("no-trust-store", "listeners that accept client certificates from any public CA", noTrustStore),
		securityCheck("no-authorizer", "authentication is enabled or ACLs exist, but ACLs are not enforced", noAuthorizer),
		securityCheck("allow-everyone", "settings and ACLs that grant permissions to everyone", allowEveryone),
		{"group-acls-ignored", "ACLs for Group principals that a broker does not enforce", SnapshotLogs, groupACLsIgnored, nil},
		securityCheck("cluster-port-plain", "the cluster port accepts connections without a certificate", clusterPortPlain),
		securityCheck("no-gossip-key", "gossip is neither encrypted nor authenticated", noGossipKey),
		securityCheck("http-plain", "the console accepts credentials over plain HTTP", httpPlain),
		securityCheck("http-open", "the console or the metrics are served without authentication", httpOpen),
		securityCheck("no-audit-log", "authentication is enabled, but there is no audit log", noAuditLog),
		securityCheck("data-readable", "data files that every user on a broker's machine can read", dataReadable),
		securityCheck("secret-readable", "keys and passwords that every user on a broker's machine can read",
			secretsReadable),
		{"security-unknown", "brokers that do not report their security configuration", SnapshotLogs, securityUnknown, nil},
	}
}

// IsAboutSecurity reports whether the findings with an id belong in a security review. That
// includes the findings about brokers that do not respond, because their settings are unknown.
func IsAboutSecurity(id string) bool {
	return RequiredAccess(id) > AccessAnonymous || id == brokerDownID || id == FindingIDBrokerSilent
}

// AccessLevel determines which security findings a client of the metrics endpoint may see.
type AccessLevel int

// The access levels, the lowest first. All except AccessAnonymous correspond to the cluster
// permissions that `kctl doctor` needs for the same findings.
const (
	AccessAnonymous       AccessLevel = iota // no authentication
	AccessDescribe                           // Describe
	AccessDescribeConfigs                    // also DescribeConfigs
)

// RequiredAccess returns the access level that is needed to see the findings with an id.
func RequiredAccess(id string) AccessLevel {
	switch {
	case slices.ContainsFunc(securityChecks(), func(c Check) bool { return c.ID == id }):
		return AccessDescribeConfigs
	case strings.HasPrefix(id, "certificate-") || id == "crl-outdated" || id == "mirror-wide-acls":
		return AccessDescribe
	}
	return AccessAnonymous
}

// weakness is the evidence and the fix of a security finding, before the affected brokers are
// added.
type weakness struct{ evidence, fix string }

// securityCheck makes a check from a rule that evaluates one broker. Brokers mostly have the same
// settings, so brokers with the same weakness share a finding.
func securityCheck(id, doc string, rule func(*kctlmsg.SecuritySummary) []weakness) Check {
	return Check{ID: id, Doc: doc, Needs: SnapshotLogs, run: func(s *Snapshot) (out []Finding) {
		var order []weakness
		brokers := map[weakness][]string{}
		for _, a := range s.Logs {
			if a.Security == nil {
				continue
			}
			for _, w := range rule(a.Security) {
				if brokers[w] == nil {
					order = append(order, w)
				}
				brokers[w] = append(brokers[w], fmt.Sprint(a.Broker))
			}
		}
		for _, w := range order {
			subject := "broker "
			if len(brokers[w]) > 1 {
				subject = "brokers "
			}
			out = append(out, Finding{
				Severity: Info, Subject: subject + strings.Join(brokers[w], ", "), Evidence: w.evidence,
				Fix: strings.Replace(w.fix, allHosts, s.hosts(), 1), Setting: true, Weakness: true,
			})
		}
		return out
	}}
}

func weaknessIf(holds bool, evidence, fix string) []weakness {
	if !holds {
		return nil
	}
	return []weakness{{evidence, fix}}
}

// weakListeners applies a rule to the listeners that other machines can reach.
func weakListeners(s *kctlmsg.SecuritySummary, weak func(kctlmsg.PortSecurity) bool, evidence, fix string) (out []weakness) {
	for _, l := range s.Listeners {
		subject, fix := "listener "+l.Name, fix
		if strings.HasPrefix(l.Name, "karst.") { // an additional HTTP port, named after its setting
			secure := "enable authentication and use an https:// address in " + l.Name
			if l.Encrypted {
				secure = "enable authentication"
			} else if l.RequiresAuth {
				secure = "use an https:// address in " + l.Name
			}
			subject, fix = l.Name, secure+", or bind that port to 127.0.0.1"
		}
		out = append(out, weaknessIf(l.Exposed && weak(l), subject+" "+evidence, fix)...)
	}
	return out
}

func hasExposedListener(s *kctlmsg.SecuritySummary) bool {
	return slices.ContainsFunc(s.Listeners, func(l kctlmsg.PortSecurity) bool { return l.Exposed })
}

func hasExposedAuthListener(s *kctlmsg.SecuritySummary) bool {
	return slices.ContainsFunc(s.Listeners, func(l kctlmsg.PortSecurity) bool { return l.Exposed && l.RequiresAuth })
}

const seeSecurityDocs = "see docs/security.md"

func listenersOpen(s *kctlmsg.SecuritySummary) []weakness {
	const fix = "use SASL_SSL, or SSL with ssl.client.auth=required; " + seeSecurityDocs
	return append(
		weakListeners(s, func(l kctlmsg.PortSecurity) bool { return !l.RequiresAuth && !l.Encrypted },
			"accepts remote connections without authentication and without TLS", fix),
		weakListeners(s, func(l kctlmsg.PortSecurity) bool { return !l.RequiresAuth && l.Encrypted },
			"uses TLS, but accepts remote connections without authentication", fix)...)
}

func listenersUnencrypted(s *kctlmsg.SecuritySummary) []weakness {
	return weakListeners(s, func(l kctlmsg.PortSecurity) bool { return l.RequiresAuth && !l.Encrypted },
		"does not use TLS, so records can be read and modified in transit", "use SASL_SSL instead of SASL_PLAINTEXT")
}

func passwordsInClear(s *kctlmsg.SecuritySummary) []weakness {
	return weakListeners(s, func(l kctlmsg.PortSecurity) bool { return l.Cleartext && !l.Encrypted },
		"offers PLAIN or OAUTHBEARER without TLS, so passwords and tokens can be read in transit",
		"use SASL_SSL, or list only SCRAM in sasl.enabled.mechanisms. In either case, change the passwords "+
			"afterwards, because they may have been exposed")
}

func noTrustStore(s *kctlmsg.SecuritySummary) []weakness {
	return weakListeners(s, func(l kctlmsg.PortSecurity) bool { return l.AnyCA },
		"has no trust store, so any CA that the system trusts can issue a client certificate for any user",
		"set ssl.truststore.location to a trust store with your clients' CA")
}

func tokensUnverified(s *kctlmsg.SecuritySummary) []weakness {
	return weakListeners(s, func(l kctlmsg.PortSecurity) bool { return l.AnyToken },
		"accepts OAuth tokens without verifying their signature, issuer or audience",
		"set sasl.oauthbearer.jwks.endpoint.url, sasl.oauthbearer.expected.issuer and sasl.oauthbearer.expected.audience")
}

func noAuthorizer(s *kctlmsg.SecuritySummary) []weakness {
	return weaknessIf(!s.Authorizer && (hasExposedAuthListener(s) || hasExposedListener(s) && s.ACLs > 0),
		"ACLs are not enforced, so every client can perform any operation",
		"add the existing users to super.users so that they keep their access, and "+
			"set authorizer.class.name=karst. Then create ACLs for each user, and remove the user from super.users; "+
			seeSecurityDocs)
}

func allowEveryone(s *kctlmsg.SecuritySummary) []weakness {
	if !s.Authorizer || !hasExposedListener(s) {
		return nil
	}
	return slices.Concat(
		weaknessIf(s.AllowIfNoACL, "every client has full access to any resource that has no ACL",
			"create ACLs for the users, then remove allow.everyone.if.no.acl.found"),
		weaknessIf(s.AnonymousSuper, "User:ANONYMOUS is a super user, so unauthenticated clients can perform any operation",
			"configure those clients to authenticate, then remove User:ANONYMOUS from super.users"),
		weaknessIf(s.OpenACLs > 0, "an ACL allows User:* or User:ANONYMOUS to modify the cluster",
			"find the ACL with `kctl acl list`, and grant the permission to specific users instead"))
}

// allHosts is a placeholder in a fix's text. It is replaced later by the host names of all brokers,
// which a rule that sees one broker does not know.
const allHosts = "HOST..."

// hosts returns one shell word for each broker, with the host names under which clients and other
// brokers reach it.
func (c Cluster) hosts() string {
	var words []string
	for _, b := range c.Brokers {
		var names []string
		for _, addr := range []string{b.Addr, b.ClusterAddr} {
			if colon := strings.LastIndexByte(addr, ':'); colon > 0 {
				names = append(names, strings.Trim(addr[:colon], "[]"))
			}
		}
		word := humanize.ShellQuote(strings.Join(slices.Compact(names), ","))
		if len(names) > 0 && !slices.Contains(words, word) {
			words = append(words, word)
		}
	}
	return cmp.Or(strings.Join(words, " "), allHosts)
}

func clusterPortPlain(s *kctlmsg.SecuritySummary) []weakness {
	return weaknessIf(s.Cluster.Exposed && !s.Cluster.RequiresAuth, "the cluster port is unauthenticated, so anyone who can "+
		"reach it has access to all records and metadata",
		"create certificates with `kctl cluster certs "+allHosts+"`, and start each broker with the "+
			"server.properties file generated for its host; "+seeSecurityDocs)
}

func noGossipKey(s *kctlmsg.SecuritySummary) []weakness {
	return weaknessIf(s.Gossip.Exposed && !s.Gossip.RequiresAuth, "gossip is unauthenticated, so anyone who can reach the "+
		"gossip port can disrupt the cluster",
		"set karst.gossip.key.file; "+seeSecurityDocs)
}

func httpPlain(s *kctlmsg.SecuritySummary) []weakness {
	return weaknessIf(s.HTTP.Exposed && s.HTTP.Cleartext && !s.HTTP.Encrypted,
		"the HTTP port accepts passwords without TLS, and the same passwords are valid on the Kafka listeners",
		"use an https:// address in karst.http.addr, or bind the HTTP port to 127.0.0.1 behind a TLS proxy")
}

func httpOpen(s *kctlmsg.SecuritySummary) []weakness {
	const fix = "bind karst.http.addr to 127.0.0.1, or enable authentication; " + seeSecurityDocs
	switch {
	case !s.HTTP.Exposed:
		return nil
	case s.ConsoleOpen:
		return []weakness{{"the console lets unauthenticated users view records or make changes", fix}}
	case !s.HTTP.RequiresAuth:
		return []weakness{{"the HTTP port shows topics and groups to unauthenticated users", fix}}
	}
	return weaknessIf(s.PublicMetrics, "/metrics exposes topic and group names to unauthenticated users",
		"create a user for the metrics scraper, then remove karst.metrics.public")
}

func noAuditLog(s *kctlmsg.SecuritySummary) []weakness {
	return weaknessIf(hasExposedAuthListener(s) && !s.Audit, "there is no audit log of authentication attempts, denied "+
		"requests and changes",
		"set karst.audit.log to a path or to stderr")
}

func dataReadable(s *kctlmsg.SecuritySummary) (out []weakness) {
	for _, dir := range s.ReadableData {
		out = append(out, weakness{
			"every user on the machine can read the records in " + dir, "on that machine, run " + restrictAccessAdvice(dir),
		})
	}
	return out
}

func secretsReadable(s *kctlmsg.SecuritySummary) (out []weakness) {
	for _, file := range s.ReadableSecrets {
		out = append(out, weakness{
			"every user on the machine can read the secrets in " + file,
			"make sure that the file belongs to the broker's user or group, and run " + restrictAccessAdvice(file) +
				". Then rotate the secrets",
		})
	}
	return out
}

func restrictAccessAdvice(path string) string {
	return "`chmod o-rwx " + humanize.ShellQuote(path) + "`"
}

// crlOutdated reports an outdated list of revoked certificates. Unlike the other security findings
// it is a warning.
func crlOutdated(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		for _, c := range m.Node.Certificates {
			if c.CRLProblem != "" {
				out = append(out, Finding{
					Severity: Warning, Subject: FindingSubjectForBroker(m.ID), Evidence: portName(c.Listener) + ": " + c.CRLProblem,
					Fix: "install the CA's current certificate revocation list; until then, clients with recently " +
						"revoked certificates can still authenticate",
				})
			}
		}
	}
	return out
}

// groupACLsIgnored reports the brokers that do not read users' groups during authentication,
// although ACLs refer to Group principals. It is a warning if other brokers do read them, because a
// user can then bypass a Deny ACL by choosing the broker.
func groupACLsIgnored(s *Snapshot) (out []Finding) {
	severity, acls := Info, 0
	for _, a := range s.Logs {
		if a.Security != nil {
			acls = max(acls, a.Security.GroupACLs)
			if a.Security.HasGroupClaims {
				severity = Warning
			}
		}
	}
	out = securityCheck("", "", func(b *kctlmsg.SecuritySummary) []weakness {
		return weaknessIf(b.Authorizer && !b.HasGroupClaims && acls > 0, "ACLs for Group principals are not enforced, "+
			"including Deny ACLs, because the broker does not read users' groups from OAuth tokens",
			"set karst.sasl.oauthbearer.groups.claim.name on every broker, or delete the ACLs for Group principals")
	}).run(s)
	for i := range out {
		out[i].Severity = severity
	}
	return out
}

func securityUnknown(s *Snapshot) (out []Finding) {
	if len(s.Nodes) == 0 && len(s.Live) > 0 {
		return []Finding{{
			Severity: Info, Subject: theCluster, Evidence: "only Karst brokers report their security configuration",
			Fix: "review the cluster's security settings manually",
		}}
	}
	for _, a := range s.Logs {
		if a.Security == nil {
			out = append(out, Finding{
				Severity: Info, Subject: FindingSubjectForBroker(a.Broker), Evidence: "the broker did not report its security " +
					"configuration",
				Fix: "run the check as a user with DescribeConfigs permission on the cluster",
			})
		}
	}
	return out
}
