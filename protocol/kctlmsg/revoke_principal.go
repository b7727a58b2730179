package kctlmsg

// RevokePrincipal ends a principal's connections, console sessions and delegation tokens on all brokers.
var RevokePrincipal = Method[RevokePrincipalRequest, RevokePrincipalResponse]{RevokePrincipalKey}

// RevokePrincipalKey is the API key of RevokePrincipal.
const RevokePrincipalKey = 10050

// RevokePrincipalRequest names a principal, such as User:app. At most one of Delete and Undo is set.
type RevokePrincipalRequest struct {
	Principal string `json:"principal"`
	Delete    bool   `json:"delete,omitempty"` // also delete the stored user
	Undo      bool   `json:"undo,omitempty"`   // forget earlier revocations instead
}

// RevokePrincipalResponse is the response to RevokePrincipal. It lists the brokers that have not confirmed the
// revocation. Unless the response has a Failure, the revocation is stored nevertheless.
type RevokePrincipalResponse struct {
	Failure
	Stopped     []int32 `json:"stopped,omitempty"`   // they have no connections, and catch up before they serve
	Unreachable []int32 `json:"unreached,omitempty"` // they may still serve the principal
}
