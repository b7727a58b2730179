package sasl

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/security/scram"
)

// maxSCRAMBytes bounds a message, which stays in memory until the login ends.
const maxSCRAMBytes = 8 << 10

// SCRAM starts a SCRAM login (RFC 5802) of a user or, with the extension tokenauth=true, of a delegation token.
// An unknown user goes through the same steps as a wrong password.
func (a *Accounts) SCRAM(m scram.Mechanism) protocol.Exchange {
	return (&scramLogin{accounts: a, mechanism: m, nonce: rand.Text()}).step
}

type scramLogin struct {
	accounts  *Accounts
	mechanism scram.Mechanism
	nonce     string // the server's part; after the first message, the whole

	name       string // of the user or token
	viaToken   bool
	principal  string
	credential scram.Credential
	transcript string // the first two messages
}

func (s *scramLogin) step(ctx context.Context, message []byte) protocol.Step {
	switch {
	case len(message) > maxSCRAMBytes:
		return s.fail("the message is too long")
	case s.transcript == "":
		return s.first(ctx, string(message))
	}
	return s.final(string(message))
}

func (s *scramLogin) fail(cause string) protocol.Step {
	return failed(s.principal, invalidCredentials(s.mechanism.String()), cause)
}

func (s *scramLogin) first(ctx context.Context, message string) protocol.Step {
	authorizationID, bare, ok := cutGS2(message)
	fields := strings.Split(bare, ",")
	if !ok || len(fields) < 2 || !strings.HasPrefix(fields[0], "n=") || !strings.HasPrefix(fields[1], "r=") {
		return s.fail("malformed first message")
	}
	s.name, s.nonce = nameEscapes.Replace(fields[0][2:]), fields[1][2:]+s.nonce
	s.viaToken = slices.ContainsFunc(fields[2:], func(f string) bool { return strings.EqualFold(f, "tokenauth=true") })
	if authorizationID != "" && authorizationID != s.name {
		return failed(userPrefix+s.name, otherAuthorizationID, "")
	}
	a := s.accounts
	s.credential = a.decoy(s.name, s.mechanism)
	if !s.viaToken {
		s.principal = userPrefix + s.name
		if stored, ok := a.store.Credential(s.name, s.mechanism); ok {
			s.credential = stored
		}
	} else if token, ok := a.awaitToken(ctx, s.name); ok {
		s.principal = token.Owner
		s.credential, _ = a.derive(ctx, s.credential, token.Password, func(scram.Credential) bool { return true })
	}
	reply := fmt.Sprintf("r=%s,s=%s,i=%d", s.nonce, base64.StdEncoding.EncodeToString(s.credential.Salt), s.credential.Iterations)
	s.transcript = bare + "," + reply
	return protocol.Step{Reply: []byte(reply)}
}

func (s *scramLogin) final(message string) protocol.Step {
	m := s.mechanism
	unsigned, encoded, _ := strings.Cut(message, ",p=")
	proof, err := base64.StdEncoding.DecodeString(encoded)
	fields := strings.Split(unsigned, ",")
	if err != nil || len(proof) != m.Hash().Size() || len(fields) < 2 || !strings.HasPrefix(fields[0], "c=") {
		return s.fail("malformed final message")
	}
	// librdkafka before 2.6.1 repeats its own nonce in front.
	if !strings.HasPrefix(fields[1], "r=") || !strings.HasSuffix(fields[1], s.nonce) {
		return s.fail("wrong nonce")
	}
	signed := []byte(s.transcript + "," + unsigned)
	subtle.XORBytes(proof, proof, m.HMAC(s.credential.StoredKey, signed))
	switch correct := hmac.Equal(m.Sum(proof), s.credential.StoredKey); {
	case s.credential.StoredKey == nil:
		return s.fail("no such user or token for this mechanism")
	case !correct:
		return s.fail("wrong password")
	}
	done := protocol.Step{
		Reply:     base64.StdEncoding.AppendEncode([]byte("v="), m.HMAC(s.credential.ServerKey, signed)),
		Principal: s.principal, Done: true, ViaToken: s.viaToken,
	}
	// The client decides how much time passes between its messages, so the account is read again.
	if store := s.accounts.store; s.viaToken {
		token, ok := store.Token(s.name)
		if done.Expires = token.Expires; !ok || !token.Expires.After(s.accounts.now()) {
			return s.fail("the delegation token has expired")
		}
	} else if stored, _ := store.Credential(s.name, m); !hmac.Equal(stored.StoredKey, s.credential.StoredKey) {
		return s.fail("the user changed during the login")
	}
	return done
}
