package kctlmsg

import (
	"encoding/json"
	"net/netip"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/protocol"
)

// CheckACL asks a broker how it would authorize an operation.
var CheckACL = Method[CheckACLRequest, ACLDecision]{10030}

// CheckACLRequest describes an operation on a resource. Operation and ResourceType are the numbers
// of Kafka's protocol.
type CheckACLRequest struct {
	Principal    string `json:"principal"`
	Host         string `json:"host"` // an IP address; if empty, only ACLs for every host apply
	Operation    int8   `json:"operation"`
	ResourceType int8   `json:"resource_type"`
	Resource     string `json:"resource"`

	Groups []string `json:"groups,omitempty"` // the principal's groups, each as Group:NAME
}

// ACLDecision is the authorizer's decision, and the response to CheckACL.
type ACLDecision struct {
	Allowed bool   `json:"allowed"`
	Basis   string `json:"basis"`         // SuperUser, MatchingAcl, DefaultAllow, DefaultDeny or NoAuthorizer
	ACL     string `json:"acl,omitempty"` // the deciding ACL in words, for MatchingAcl

	Group string `json:"group,omitempty"` // the principal of that ACL, if it is a group
	// HasGroupClaims indicates that this broker reads groups from OAuth tokens. Otherwise the
	// request's groups were ignored.
	HasGroupClaims bool `json:"reads_groups,omitempty"`
	// Caller is nil without an authorizer.
	Caller *Caller `json:"asker,omitempty"`
	// AuthMethods lists the authentication methods that this broker accepts for the principal. It
	// is empty if there are none.
	AuthMethods []string `json:"logins"`
	Failure
}

// The authentication methods, as phrases that follow "can log in with".
const (
	AuthByPassword    = "its stored password"
	AuthByJAAS        = "its password in a JAAS configuration"
	AuthNone          = "no credential, on a port that asks for none"
	AuthByCertificate = "a client certificate"
	AuthByOAuth       = "a new OAuth token"
)

// AuthImpliesUserExists reports whether an authentication method shows that a user exists. A broker
// does not know for which names certificates and tokens are issued.
func AuthImpliesUserExists(kind string) bool { return kind != AuthByCertificate && kind != AuthByOAuth }

// Caller is the sender of the request as the authorizer sees it. With it, a client can work out
// what a different set of ACLs would allow it to do.
type Caller struct {
	Principal    string     `json:"principal"`
	Groups       []string   `json:"groups,omitempty"`
	Host         netip.Addr `json:"host"`
	SuperUser    bool       `json:"super_user,omitempty"`
	AllowIfNoACL bool       `json:"allow_if_no_acl,omitempty"`
}

// CheckPassword asks whether a stored SCRAM credential has a given password, which Kafka's protocol
// reveals only through authentication. A first call gets the salt, and a second one sends the
// proof. Neither the password nor a key is transmitted.
var CheckPassword = Method[CheckPasswordRequest, CheckPasswordResponse]{10031}

// CheckPasswordRequest identifies a SCRAM credential. Proof is the hash of its StoredKey (RFC
// 5802).
type CheckPasswordRequest struct {
	User      string `json:"user"`
	Mechanism int8   `json:"mechanism"`
	Proof     []byte `json:"proof,omitempty"`
}

// CheckPasswordResponse is the response to CheckPassword.
type CheckPasswordResponse struct {
	Salt    []byte `json:"salt"`
	Matches bool   `json:"matches"`
	Failure
}

// DeniedError is the error of Method.Call when the caller is missing a permission. It wraps
// kerr.ClusterAuthorizationFailed.
type DeniedError struct{ Reason string }

func (e *DeniedError) Error() string { return e.Reason }
func (e *DeniedError) Unwrap() error { return kerr.ClusterAuthorizationFailed }

// ReplyDenied responds to a call of any method with an authorization failure, whether or not the
// method's response type has a Failure.
func ReplyDenied(c *protocol.Call, reason error) {
	Method[EmptyRequest, Failure]{c.Key()}.Reply(c, Failure{Code: kerr.ClusterAuthorizationFailed.Code, Reason: reason.Error()})
}

// ReadFrom is part of kmsg.Response. It recognizes the response that ReplyDenied sends.
func (r *response) ReadFrom(b []byte) error {
	var f Failure
	if json.Unmarshal(b, &f) == nil && f.Code == kerr.ClusterAuthorizationFailed.Code {
		r.denied = &DeniedError{Reason: f.Reason}
		return nil
	}
	return r.frame.ReadFrom(b)
}

// IsDecommissionPoll reports whether a request only asks for the progress of a decommission. A dry
// run reveals more, because its error names topics.
func IsDecommissionPoll(key int16, body []byte) bool {
	var q DecommissionRequest
	return key == Decommission.key && json.Unmarshal(body, &q) == nil && q.Status && !q.Cancel && !q.DryRun
}
