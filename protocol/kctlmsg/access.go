package kctlmsg

import (
	"encoding/json"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/protocol"
)

// CheckACL asks how the answering broker would authorize an operation.
var CheckACL = Method[CheckACLRequest, ACLDecision]{10030}

// CheckACLRequest describes an access. Operation and ResourceType are the numbers of Kafka's protocol.
type CheckACLRequest struct {
	Principal    string `json:"principal"`
	Host         string `json:"host"` // an IP address; if empty, only ACLs for every host apply
	Operation    int8   `json:"operation"`
	ResourceType int8   `json:"resource_type"`
	Resource     string `json:"resource"`

	Groups []string `json:"groups,omitempty"` // the principal's groups, each as Group:NAME
}

// ACLDecision is the authorizer's answer.
type ACLDecision struct {
	Allowed bool   `json:"allowed"`
	Basis   string `json:"basis"`         // SuperUser, MatchingAcl, DefaultAllow, DefaultDeny or NoAuthorizer
	ACL     string `json:"acl,omitempty"` // the deciding ACL in words, for MatchingAcl

	Group string `json:"group,omitempty"` // the principal of that ACL, if it is a group
	// HasGroupClaims says that tokens give groups on this broker. Otherwise the question's groups did
	// not count.
	HasGroupClaims bool `json:"reads_groups,omitempty"`
	// Caller is nil without an authorizer.
	Caller *Caller `json:"asker,omitempty"`
	// AuthMethods are the kinds of login that this broker accepts under the principal's name. The list
	// is empty if there are none.
	AuthMethods []string `json:"logins"`
	Failure
}

// The kinds of login, in words that follow "can log in with".
const (
	AuthByPassword    = "its stored password"
	AuthByJAAS        = "its password in a JAAS configuration"
	AuthNone          = "no credential, on a port that asks for none"
	AuthByCertificate = "a client certificate"
	AuthByOAuth       = "a new OAuth token"
)

// ImpliesUserExists reports whether a kind of login shows that a user exists. A broker does not know for
// which names certificates and tokens are issued.
func ImpliesUserExists(kind string) bool { return kind != AuthByCertificate && kind != AuthByOAuth }

// Caller is the caller as the authorizer sees it. With it, a client can work out what other ACLs
// would allow it.
type Caller struct {
	Principal    string     `json:"principal"`
	Groups       []string   `json:"groups,omitempty"`
	Host         netip.Addr `json:"host"`
	SuperUser    bool       `json:"super_user,omitempty"`
	AllowIfNoACL bool       `json:"allow_if_no_acl,omitempty"`
}

// CheckPassword asks whether a stored SCRAM credential has a certain password, which Kafka's
// protocol tells only by a login. A first call learns the salt, and a second one sends the proof.
// Neither the password nor a key travels.
var CheckPassword = Method[CheckPasswordRequest, CheckPasswordResponse]{10031}

// CheckPasswordRequest names a credential. Proof is the hash of its StoredKey (RFC 5802).
type CheckPasswordRequest struct {
	User      string `json:"user"`
	Mechanism int8   `json:"mechanism"`
	Proof     []byte `json:"proof,omitempty"`
}

// CheckPasswordResponse is the answer to CheckPassword.
type CheckPasswordResponse struct {
	Salt    []byte `json:"salt"`
	Matches bool   `json:"matches"`
	Failure
}

// DeniedError is the error of Method.Call when the caller lacks a permission. It wraps
// kerr.ClusterAuthorizationFailed.
type DeniedError struct{ Reason string }

func (e *DeniedError) Error() string { return e.Reason }
func (e *DeniedError) Unwrap() error { return kerr.ClusterAuthorizationFailed }

// Deny refuses a call of any method, whether or not its answer has a Failure.
func Deny(c *protocol.Call, reason error) {
	Method[Empty, Failure]{c.Key()}.Reply(c, Failure{Code: kerr.ClusterAuthorizationFailed.Code, Reason: reason.Error()})
}

// ReadFrom is part of kmsg.Response. It recognizes the answer of Deny.
func (r *response) ReadFrom(b []byte) error {
	var f Failure
	if json.Unmarshal(b, &f) == nil && f.Code == kerr.ClusterAuthorizationFailed.Code {
		r.denied = &DeniedError{Reason: f.Reason}
		return nil
	}
	return r.frame.ReadFrom(b)
}

// IsStatusPoll reports whether a request only asks for the progress of a decommission. A dry run
// asks for more: its refusal names topics.
func IsStatusPoll(key int16, body []byte) bool {
	var q DecommissionRequest
	return key == Decommission.key && json.Unmarshal(body, &q) == nil && q.Status && !q.Cancel && !q.DryRun
}
