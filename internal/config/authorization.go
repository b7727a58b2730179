package config

import "strings"

// Authorization holds the settings of the authorizer and the audit log.
type Authorization struct {
	Enabled      bool     // authorizer.class.name is set
	SuperUsers   []string // super.users
	AllowIfNoACL bool     // allow.everyone.if.no.acl.found
	Groups       bool     // karst.sasl.oauthbearer.groups.claim.name is set
	AuditLog     string   // karst.audit.log: a path, AuditLogStderr or AuditLogOff; empty for the default
}

// The values of karst.audit.log that are not paths.
const (
	AuditLogStderr = "stderr"
	AuditLogOff    = "off"
)

func (p *brokerParser) authorization() Authorization {
	a := Authorization{
		Enabled:      p.string("authorizer.class.name") != "",
		AllowIfNoACL: p.bool("allow.everyone.if.no.acl.found"),
		AuditLog:     p.string("karst.audit.log"),
		SuperUsers:   splitPrincipals(p.string("super.users")),
		Groups:       p.readsGroups(),
	}
	switch word := strings.ToLower(a.AuditLog); word {
	case AuditLogStderr, AuditLogOff:
		a.AuditLog = word
	case "on", "true", "false", "none", "stdout":
		p.conflict("karst.audit.log: expected a path, stderr or off, not "+a.AuditLog, "karst.audit.log")
	}
	for _, user := range a.SuperUsers {
		if a.Groups && strings.HasPrefix(user, "Group:") {
			p.warn(user+" has no effect, because a group cannot be a super user; to give the group full access, run "+
				"kctl acl create --allow Group:NAME --role admin", "super.users")
		}
		if strings.Contains(strings.ReplaceAll(user, " ", ""), ",User:") {
			p.warn(user+" is treated as a single principal; separate principals with semicolons",
				"super.users")
		}
	}
	return a
}

func splitPrincipals(text string) (principals []string) {
	for principal := range strings.SplitSeq(text, ";") {
		if principal = strings.TrimSpace(principal); principal != "" {
			principals = append(principals, principal)
		}
	}
	return principals
}

const groupsClaimOption = "karst.sasl.oauthbearer.groups.claim.name"

// readsGroups reports whether a user's groups are read from OAuth tokens. The setting cannot be
// limited to a listener, because a user could then bypass a Deny ACL for their group by using
// another listener.
func (p *brokerParser) readsGroups() bool {
	for _, o := range p.layers.listenerOptions() {
		if _, option, ok := CutListenerPrefix(o.Name); ok && option == groupsClaimOption {
			p.conflict(o.Name+": the groups claim cannot be set per listener; set "+groupsClaimOption+" instead", o.Name)
		}
	}
	if p.isSet(groupsClaimOption) && p.string(groupsClaimOption) == "" {
		p.conflict(groupsClaimOption+" is empty, so Deny ACLs for groups would not apply; specify the claim or "+
			"remove the setting",
			groupsClaimOption)
	}
	return p.string(groupsClaimOption) != ""
}
