package broker

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// SaslHandshake, key 17, versions 0-1. After v0, the SASL messages arrive without request headers
// (KIP-43, KIP-152).
//
// SaslAuthenticate, key 36, versions 0-2.
// v1 session lifetime (KIP-368)
// v2 flexible
//
// Package protocol keeps the state of the SASL exchange.

type saslAPI struct{}

func (saslAPI) apis() []protocol.API {
	return []protocol.API{protocol.NewAPI(0, 1, saslHandshake), protocol.NewAPI(0, 2, saslAuthenticate)}
}

func saslHandshake(c *protocol.Call, req *kmsg.SASLHandshakeRequest) {
	resp := kmsg.NewPtrSASLHandshakeResponse()
	mechanisms, err := c.SASLHandshake(req.Mechanism)
	resp.ErrorCode, resp.SupportedMechanisms = saslCode(err), mechanisms
	c.Reply(resp)
}

func saslAuthenticate(c *protocol.Call, req *kmsg.SASLAuthenticateRequest) {
	reply, lifetime, err := c.SASLAuthenticate(req.SASLAuthBytes)
	if ended := c.Ctx().Err(); ended != nil { // clients retry after a disconnect, but not after an error code
		c.CloseWithError(ended)
		return
	}
	resp := kmsg.NewPtrSASLAuthenticateResponse()
	resp.SASLAuthBytes, resp.SessionLifetimeMillis = reply, lifetime.Milliseconds()
	if err != nil {
		resp.ErrorCode, resp.ErrorMessage = saslCode(err), new(err.Error())
	}
	c.Reply(resp)
}

func saslCode(err error) int16 {
	switch {
	case err == nil:
		return codeNone
	case errors.Is(err, protocol.ErrNoSASL), errors.Is(err, protocol.ErrSASLState):
		return codeIllegalSASLState
	case errors.Is(err, protocol.ErrSASLMechanism):
		return codeUnsupportedMechanism
	}
	return kerr.SaslAuthenticationFailed.Code
}
