package scram

import (
	"bytes"
	"cmp"
	"crypto/hkdf"
	"crypto/sha256"
	"iter"
	"slices"
)

// A server sends the salt and the iteration count before the client has authenticated. So that
// these do not reveal whether a user exists, an unknown name gets a decoy credential that imitates
// a real user's iteration count, and the length and alphabet of its salt, which differ between
// tools. The decoy's salt derives from that user's server key, which is secret and the same on all
// brokers and after a restart. The user is chosen on a hash ring, so a change of one user changes
// only a fraction of the decoys.

// DecoyCredentials makes fake credentials for user names that do not exist. It is immutable.
type DecoyCredentials struct{ ring []imitatedUser }

type imitatedUser struct {
	position    []byte
	credentials []Credential // of one user
}

// NewDecoyCredentials takes all credentials by user name. Those of one user must follow each other.
func NewDecoyCredentials(credentials iter.Seq2[string, Credential]) *DecoyCredentials {
	d, previous := &DecoyCredentials{}, ""
	for user, c := range credentials {
		if len(d.ring) == 0 || user != previous {
			d.ring, previous = append(d.ring, imitatedUser{position: SHA256.HMAC(c.ServerKey, []byte("position"))}), user
		}
		last := &d.ring[len(d.ring)-1]
		last.credentials = append(last.credentials, c)
	}
	slices.SortFunc(d.ring, func(a, b imitatedUser) int { return bytes.Compare(a.position, b.position) })
	return d
}

// StrongestMechanism makes DecoyCredentials.ForUser use the strongest mechanism of the real user,
// so that checking a password against the decoy takes as long.
const StrongestMechanism Mechanism = 0

// ForUser returns a credential that no password matches. seed determines the salt while there are
// no users.
func (d *DecoyCredentials) ForUser(name string, m Mechanism, seed []byte) Credential {
	like := Credential{Mechanism: SHA512, Iterations: MinIterations, Salt: make([]byte, saltBytes), ServerKey: seed}
	if len(d.ring) > 0 {
		i, _ := slices.BinarySearchFunc(d.ring, SHA256.Sum([]byte(name)), func(e imitatedUser, position []byte) int {
			return bytes.Compare(e.position, position)
		})
		all := d.ring[i%len(d.ring)].credentials
		like = slices.MaxFunc(all, func(a, b Credential) int { return cmp.Compare(a.Mechanism, b.Mechanism) })
		if i := slices.IndexFunc(all, func(c Credential) bool { return c.Mechanism == m }); i >= 0 {
			like = all[i]
		}
	}
	m = cmp.Or(m, like.Mechanism)
	// A stored salt is at most 1 KiB, which HKDF can always give.
	salt, _ := hkdf.Key(sha256.New, like.ServerKey, []byte(m.String()), name, cmp.Or(len(like.Salt), saltBytes))
	const base36 = "0123456789abcdefghijklmnopqrstuvwxyz" // the salts of Kafka's tools
	if len(bytes.Trim(like.Salt, base36)) == 0 {
		for i, b := range salt {
			salt[i] = base36[int(b)%len(base36)]
		}
	}
	return Credential{Mechanism: m, Iterations: like.Iterations, Salt: salt}
}
