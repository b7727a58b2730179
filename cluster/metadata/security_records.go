package metadata

import (
	"math"
	"strings"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/internal/security/scram"
)

// SecurityRecord is a SCRAMCredential, an ACL, a Quota or a DelegationToken.
type SecurityRecord interface {
	feature() Feature
	key() []byte
	sum() uint64
	toProto() *PbSecurityRecord
}

// SCRAMCredential is one credential of a user. Its key is the user and the mechanism.
type SCRAMCredential struct {
	User string
	scram.Credential
}

// CredentialKey identifies a user's credential.
func CredentialKey(user string, m scram.Mechanism) SCRAMCredential {
	return SCRAMCredential{user, scram.Credential{Mechanism: m}}
}

// ACL is one access rule. All fields form its key.
type ACL acl.Binding

// storable reports whether an ACL may be stored in the image. It is weaker than acl.Binding.Check,
// which may change between releases, whereas Apply must not.
func (a ACL) storable() bool {
	return a.Type >= acl.Topic && a.Type <= acl.User && (a.Pattern == acl.Literal || a.Pattern == acl.Prefixed)
}

// Quota is one limit of an entity. Its key is Entity and Key.
type Quota quota.Rule

// The parts of a Quota.
type (
	QuotaEntity = quota.Entity
	QuotaName   = quota.EntityName
	QuotaScope  = quota.Scope
)

// The scopes that a quota's entity can have.
const (
	QuotaUnset   = quota.ScopeUnset
	QuotaDefault = quota.ScopeDefault
	QuotaExact   = quota.ScopeExact
)

// DelegationToken is a delegation token as the metadata stores it. Its key is ID.
type DelegationToken delegation.Token

func (SCRAMCredential) feature() Feature { return FeatureSCRAMUsers }
func (ACL) feature() Feature             { return FeatureACLs }
func (Quota) feature() Feature           { return FeatureClientQuotas }
func (DelegationToken) feature() Feature { return FeatureDelegationTokens }

// appendKey adds a number and a text to a key. The encoding is unambiguous and keeps the order of texts.
func appendKey(key []byte, n int8, text string) []byte {
	key = append(key, byte(n))
	key = append(key, strings.ReplaceAll(text, "\x00", "\x00\x01")...)
	return append(key, 0, 0)
}

func (c SCRAMCredential) key() []byte { return append(appendKey(nil, 0, c.User), byte(c.Mechanism)) }

func (a ACL) key() []byte {
	key := appendKey(nil, int8(a.Type), a.Name)
	key = appendKey(key, int8(a.Pattern), a.Principal)
	return append(appendKey(key, int8(a.Operation), a.Host), byte(a.Permission))
}

func (q Quota) key() (key []byte) {
	for _, part := range []QuotaName{q.Entity.User, q.Entity.ClientID, q.Entity.IP} {
		key = appendKey(key, int8(part.Scope), part.Name)
	}
	return append(key, q.Key...)
}

func (t DelegationToken) key() []byte { return []byte(t.ID) }

// recordHasher starts a record's hash with its kind and its key.
func recordHasher(r SecurityRecord) *hasher {
	h := newHasher(hashSecurity)
	h.addUint(1, uint64(r.feature()))
	h.addString(2, string(r.key()))
	return &h
}

func (c SCRAMCredential) sum() uint64 {
	h := recordHasher(c)
	h.addInt(3, int64(c.Iterations))
	h.addString(4, string(c.Salt))
	h.addString(5, string(c.StoredKey))
	h.addString(6, string(c.ServerKey))
	return h.sum()
}

func (a ACL) sum() uint64 { return recordHasher(a).sum() }

func (q Quota) sum() uint64 {
	h := recordHasher(q)
	h.addUint(3, math.Float64bits(q.Value))
	return h.sum()
}

func (t DelegationToken) sum() uint64 {
	h := recordHasher(t)
	h.addString(3, t.Owner)
	h.addString(4, t.Requester)
	for _, r := range t.Renewers {
		h.addString(5, r)
	}
	h.addInt(6, t.IssuedMillis)
	h.addInt(7, t.ExpiresMillis)
	h.addInt(8, t.MaxMillis)
	return h.sum()
}

func (f Feature) sum() uint64 {
	if f == 0 {
		return 0
	}
	h := newHasher(hashFeatures)
	h.addUint(1, uint64(f))
	return h.sum()
}
