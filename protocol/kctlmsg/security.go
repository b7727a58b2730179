package kctlmsg

// SecuritySummary describes a broker's security configuration, without secrets or principals.
// Package health evaluates it.
type SecuritySummary struct {
	Listeners []PortSecurity `json:"listeners"`
	// The other ports are zero if they are not open.
	HTTP    PortSecurity `json:"http"`
	Cluster PortSecurity `json:"cluster"`
	Gossip  PortSecurity `json:"gossip"`

	Authorizer     bool `json:"authorizer"`
	AllowIfNoACL   bool `json:"allow_if_no_acl"`
	AnonymousSuper bool `json:"anonymous_super_user"`
	ACLs           int  `json:"acls"`
	// OpenACLs counts the ACLs that let all users, or the anonymous user, change the cluster.
	OpenACLs int  `json:"open_acls"`
	Audit    bool `json:"audit"`

	GroupACLs      int  `json:"group_acls,omitempty"`   // the ACLs whose principal is a group
	HasGroupClaims bool `json:"reads_groups,omitempty"` // groups are read from OAuth tokens

	ConsoleOpen   bool `json:"console_open"` // the console shows records or makes changes without authentication
	PublicMetrics bool `json:"public_metrics"`

	// The log directories and the files with secrets that every user of the broker's machine can
	// read.
	ReadableData    []string `json:"readable_data,omitempty"`
	ReadableSecrets []string `json:"readable_secrets,omitempty"`
}

// PortSecurity describes the protection of one port.
type PortSecurity struct {
	Name         string `json:"name,omitempty"` // of a listener
	Exposed      bool   `json:"exposed"`        // other machines can reach it
	Encrypted    bool   `json:"encrypted"`      // TLS is required, not optional
	RequiresAuth bool   `json:"login"`          // every peer must authenticate
	// Cleartext indicates that the port allows a mechanism that sends the password or the token
	// itself, such as PLAIN. SCRAM does not send it.
	Cleartext bool `json:"cleartext,omitempty"`
	// AnyToken indicates that OAuth tokens are accepted without a signature, or from any issuer or
	// for any audience.
	AnyToken bool `json:"any_token,omitempty"`
	// AnyCA indicates that client certificates of every CA that the system trusts are accepted.
	AnyCA bool `json:"any_ca,omitempty"`
}
