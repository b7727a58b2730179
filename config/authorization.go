package config

import "strings"

// Authorization holds the settings of the authorizer and the audit log.
type Authorization struct {
	Enabled      bool     // authorizer.class.name is set
	SuperUsers   []string // super.users
	AllowIfNoACL bool     // allow.everyone.if.no.acl.found
	AuditLog     string   // karst.audit.log: a path, AuditStderr or AuditOff; empty for the default
}

// The values of karst.audit.log that are not paths.
const (
	AuditStderr = "stderr"
	AuditOff    = "off"
)

func (p *brokerParser) authorization() Authorization {
	a := Authorization{
		Enabled:      p.string("authorizer.class.name") != "",
		AllowIfNoACL: p.bool("allow.everyone.if.no.acl.found"),
		AuditLog:     p.string("karst.audit.log"),
	}
	switch word := strings.ToLower(a.AuditLog); word {
	case AuditStderr, AuditOff:
		a.AuditLog = word
	case "on", "true", "false", "none", "stdout":
		p.conflict("karst.audit.log: expected a path, stderr or off, not "+a.AuditLog, "karst.audit.log")
	}
	for user := range strings.SplitSeq(p.string("super.users"), ";") {
		if user = strings.TrimSpace(user); user != "" {
			a.SuperUsers = append(a.SuperUsers, user)
		}
		if strings.Contains(strings.ReplaceAll(user, " ", ""), ",User:") {
			p.warn("super.users: "+user+" is read as one principal; separate principals with semicolons", "super.users")
		}
	}
	return a
}
