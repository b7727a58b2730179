package health

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

type security = kctlmsg.SecuritySummary

// secured gives brokers 1 to 3 a secure configuration, and then applies change to brokers 2 and 3.
func secured(change func(*security)) fault {
	return func(s *Snapshot) {
		safe := kctlmsg.PortSecurity{Name: "L", Exposed: true, Encrypted: true, RequiresAuth: true, Cleartext: true}
		for _, id := range all {
			report := &security{
				Listeners: []kctlmsg.PortSecurity{safe}, HTTP: safe, Cluster: safe, Gossip: safe, Authorizer: true, Audit: true,
			}
			if id > 1 {
				change(report)
			}
			s.Logs = append(s.Logs, kctlmsg.DescribeLogsResponse{Broker: id, Security: report})
		}
	}
}

func listener(p kctlmsg.PortSecurity) fault {
	p.Name, p.Exposed = "L", true
	return secured(func(s *security) { s.Listeners[0] = p })
}

var weaknesses = []faultCase{
	{
		"listener-open", "info brokers 2, 3: listener L accepts remote connections without authentication and",
		false, listener(kctlmsg.PortSecurity{}),
	},
	{"listener-open", ": karst.rest.addr accepts remote connections without", false, secured(func(s *security) {
		s.Listeners = []kctlmsg.PortSecurity{{Name: "karst.rest.addr", Exposed: true}}
	})},
	{"listener-open", "uses TLS, but", false, listener(kctlmsg.PortSecurity{Encrypted: true})},
	{"listener-unencrypted", "L does not use TLS", false, listener(kctlmsg.PortSecurity{RequiresAuth: true})},
	{"password-in-clear", "PLAIN", false, listener(kctlmsg.PortSecurity{RequiresAuth: true, Cleartext: true})},
	{"no-trust-store", "any CA", false, secured(func(s *security) { s.Listeners[0].AnyCA = true })},
	{"token-unverified", "without verifying their signature", false, secured(func(s *security) { s.Listeners[0].AnyToken = true })},
	{"no-authorizer", "ACLs are not enforced", false, secured(func(s *security) { s.Authorizer = false })},
	{"group-acls-ignored", "info brokers 1, 2, 3: ACLs for Group principals", false, secured(func(s *security) { s.GroupACLs = 1 })},
	{
		"no-authorizer", "ACLs are not enforced", false,
		secured(func(s *security) { s.Authorizer, s.Listeners[0].RequiresAuth, s.ACLs = false, false, 1 }),
	},
	{"allow-everyone", "has no ACL", false, secured(func(s *security) { s.AllowIfNoACL = true })},
	{"allow-everyone", "super user", false, secured(func(s *security) { s.AnonymousSuper = true })},
	{"allow-everyone", "User:*", false, secured(func(s *security) { s.OpenACLs = 1 })},
	{"cluster-port-plain", "all records", false, secured(func(s *security) { s.Cluster.RequiresAuth = false })},
	{"no-gossip-key", "gossip", false, secured(func(s *security) { s.Gossip.RequiresAuth = false })},
	{"http-plain", "https://", false, secured(func(s *security) { s.HTTP.Encrypted = false })},
	{"http-open", "shows topics", false, secured(func(s *security) { s.HTTP.RequiresAuth = false })},
	{"http-open", "view records", false, secured(func(s *security) { s.ConsoleOpen = true })},
	{"http-open", "/metrics", false, secured(func(s *security) { s.PublicMetrics = true })},
	{"no-audit-log", "no audit log", false, secured(func(s *security) { s.Audit = false })},
	{
		"data-readable", `chmod o-rwx '/a b'\''s'`, false, secured(func(s *security) { s.ReadableData = []string{"/a b's"} }),
	},
	{"secret-readable", "in /key", false, secured(func(s *security) { s.ReadableSecrets = []string{"/key"} })},
	{"security-unknown", "info broker 2", false, logs(kctlmsg.DescribeLogsResponse{Broker: 2})},
	{"security-unknown", "only Karst", false, func(s *Snapshot) { s.Cluster = Cluster{} }},
}

func TestSecuredAndLocalBrokersHaveNoFinding(t *testing.T) {
	for name, change := range map[string]func(*security){
		"secured": func(*security) {},
		"local":   func(s *security) { *s = security{Listeners: []kctlmsg.PortSecurity{{}}, ConsoleOpen: true, ACLs: 1} },
		"local with logins": func(s *security) {
			weak := kctlmsg.PortSecurity{RequiresAuth: true, Cleartext: true, AnyToken: true}
			*s = security{Listeners: []kctlmsg.PortSecurity{weak}, HTTP: weak, Authorizer: true, AnonymousSuper: true}
		},
	} {
		s := healthySnapshot()
		secured(change)(s)
		if found := findingTexts(s, ""); len(found) > 0 {
			t.Errorf("%s: %q", name, found)
		}
	}
}

// A warning would change the exit status of doctor for clusters that it has always passed.
func TestSecurityFindingsHaveInfoSeverity(t *testing.T) {
	for _, c := range weaknesses {
		s := healthySnapshot()
		c.cause(s)
		if slices.ContainsFunc(RunChecks(s, Checks()), func(f Finding) bool {
			return f.Severity != Info || !IsAboutSecurity(f.ID)
		}) {
			t.Errorf("%s: %q", c.id, findingTexts(s, ""))
		}
	}
}
