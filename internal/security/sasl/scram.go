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
	"unicode/utf8"

	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol"
)

// maxSCRAMBytes bounds a message, which stays in memory until the exchange ends.
const maxSCRAMBytes = 8 << 10

// StartSCRAM starts a SCRAM exchange (RFC 5802) for a user or, with the extension tokenauth=true,
// for a delegation token. An unknown user goes through the same steps as a wrong password.
func (a *Accounts) StartSCRAM(m scram.Mechanism) protocol.SASLExchange {
	return (&scramExchange{accounts: a, mechanism: m, nonce: rand.Text()}).step
}

type scramExchange struct {
	accounts  *Accounts
	mechanism scram.Mechanism
	nonce     string // the server's part; after the first message, the whole

	header, clientNonce string // of the first message

	name       string // of the user or token
	viaToken   bool
	principal  string
	credential scram.Credential
	transcript string // the first two messages
}

func (s *scramExchange) step(ctx context.Context, message []byte) protocol.SASLStep {
	switch {
	case len(message) > maxSCRAMBytes:
		return s.fail("the message is too long")
	case s.transcript == "":
		return s.handleClientFirst(ctx, string(message))
	}
	return s.accounts.runThrottledStep(ctx, s.name, func() protocol.SASLStep { return s.handleClientFinal(string(message)) })
}

func (s *scramExchange) fail(cause string) protocol.SASLStep {
	return failed(s.principal, invalidCredentials(s.mechanism.String()), cause)
}

// The grammar of RFC 5802, section 7. A name may be UTF-8, which Kafka rejects.
const (
	saslName   = `(?:[^\x00=,]|=2C|=3D)+`
	printable  = `[\x21-\x2b\x2d-\x7e]+`
	base64Text = `(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?`
	// The attribute m is a mandatory extension, which a server must reject.
	extensions = `(?:,(?:[A-Za-ln-z]|[A-Za-z]{2,})=[^\x00,]+)*`
)

var (
	firstMessage = lazyregexp.New(`^(n,(?:a=(` + saslName + `))?,)(n=(` + saslName + `),` +
		`r=(` + printable + `)(` + extensions + `))$`)
	finalMessage = lazyregexp.New(`^(c=(` + base64Text + `),r=(` + printable + `)` + extensions + `),p=(` + base64Text + `)$`)
)

func (s *scramExchange) handleClientFirst(ctx context.Context, message string) protocol.SASLStep {
	fields := firstMessage().FindStringSubmatch(message)
	if fields == nil || !utf8.ValidString(message) {
		return s.fail("malformed first message")
	}
	authorizationID, bare := nameEscapes.Replace(fields[2]), fields[3]
	s.header, s.name, s.clientNonce, s.nonce = fields[1], nameEscapes.Replace(fields[4]), fields[5], fields[5]+s.nonce
	s.viaToken = slices.Contains(strings.Split(strings.ToLower(fields[6]), ","), "tokenauth=true")
	if authorizationID != "" && authorizationID != s.name {
		return failed(userPrefix+s.name, otherAuthorizationID, "")
	}
	a := s.accounts
	// An unknown token's decoy salt must differ from that of a user with the same name. Otherwise
	// equal salts would reveal that the user does not exist.
	s.credential = a.decoy("\x00"+s.name, s.mechanism)
	if !s.viaToken {
		s.credential = a.decoy(s.name, s.mechanism)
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
	return protocol.SASLStep{Reply: []byte(reply)}
}

func (s *scramExchange) handleClientFinal(message string) protocol.SASLStep {
	m := s.mechanism
	fields := finalMessage().FindStringSubmatch(message)
	if fields == nil || !utf8.ValidString(message) {
		return s.fail("malformed final message")
	}
	unsigned, binding, nonce := fields[1], fields[2], fields[3]
	proof, err := base64.StdEncoding.DecodeString(fields[4])
	switch {
	case err != nil || len(proof) != m.Hash().Size():
		return s.fail("malformed proof")
	// Some clients leave the authorization id out here. It equals the name, which the proof covers.
	case binding != "biws" && binding != base64.StdEncoding.EncodeToString([]byte(s.header)):
		return s.fail("wrong channel binding")
	// librdkafka before 2.6.1 repeats its own nonce in front.
	case nonce != s.nonce && nonce != s.clientNonce+s.nonce:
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
	done := protocol.SASLStep{
		Reply:     base64.StdEncoding.AppendEncode([]byte("v="), m.HMAC(s.credential.ServerKey, signed)),
		Principal: s.principal, Done: true, ViaToken: s.viaToken,
	}
	// The client decides how much time passes between its messages, so the account is read again.
	store := s.accounts.store
	if s.viaToken {
		token, ok := store.Token(s.name)
		done.TokenID = s.name
		done.Expires = token.Expires
		if !ok || !token.Expires.After(s.accounts.now()) {
			return s.fail("the delegation token has expired")
		}
	} else if stored, _ := store.Credential(s.name, m); !hmac.Equal(stored.StoredKey, s.credential.StoredKey) {
		return s.fail("the user's credentials changed during authentication")
	}
	return done
}
