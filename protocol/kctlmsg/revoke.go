package kctlmsg

// Revoke ends a principal's connections, console sessions and delegation tokens on all brokers.
var Revoke = Method[RevokeRequest, RevokeResponse]{RevokeKey}

// RevokeKey is the API key of Revoke.
const RevokeKey = 10050

// RevokeRequest names a principal, such as User:app. At most one of Delete and Undo is set.
type RevokeRequest struct {
	Principal string `json:"principal"`
	Delete    bool   `json:"delete,omitempty"` // also delete the stored user
	Undo      bool   `json:"undo,omitempty"`   // forget earlier revocations instead
}

// RevokeResponse is the response to Revoke. It lists the brokers that have not confirmed the
// revocation. Unless the response has a Failure, the revocation is stored nevertheless.
type RevokeResponse struct {
	Failure
	Stopped     []int32 `json:"stopped,omitempty"`   // they have no connections, and catch up before they serve
	Unreachable []int32 `json:"unreached,omitempty"` // they may still serve the principal
}
