package kctlmsg

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
)

// ClusterKeys identifies the secrets that protect the traffic between a broker and the others.
type ClusterKeys struct {
	CA     KeyRing `json:"ca"` // the certificate authorities of the cluster port
	Gossip KeyRing `json:"gossip"`
}

// KeyRing lists keys by their fingerprints only: the first 8 bytes of a SHA-256, in hex.
type KeyRing struct {
	Uses    string   `json:"uses,omitempty"`    // the key that it sends with, or the issuer of its certificate
	Accepts []string `json:"accepts,omitempty"` // sorted
}

// Add adds a gossip key, or a CA certificate in DER.
func (r *KeyRing) Add(key []byte, used bool) {
	sum := sha256.Sum256(key)
	fingerprint := hex.EncodeToString(sum[:8])
	if i, found := slices.BinarySearch(r.Accepts, fingerprint); !found {
		r.Accepts = slices.Insert(r.Accepts, i, fingerprint)
	}
	if used {
		r.Uses = fingerprint
	}
}

// Equal reports whether both rings use the same key and accept the same keys.
func (r KeyRing) Equal(o KeyRing) bool { return r.Uses == o.Uses && slices.Equal(r.Accepts, o.Accepts) }
