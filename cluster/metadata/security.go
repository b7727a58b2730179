package metadata

import (
	"iter"
	"slices"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/radix"
)

// Feature is a set of capabilities whose first use is recorded. The set is part of snapshots and of
// the checksum, and Apply depends on some of its bits, so it must not change.
type Feature uint32

// The recorded features. Their values are stored.
const (
	FeatureSCRAMUsers Feature = 1 << iota
	FeatureACLs
	FeatureClientQuotas
	FeatureDelegationTokens
	FeatureConsumerGroups
	FeatureShareGroups
	FeatureStreamsGroups
	FeatureRevocations
	FeatureIngest
	FeatureMirror
	FeatureArchive
	FeatureMirrorOrigins
	FeatureRestoreLosses

	allFeatures = FeatureRestoreLosses<<1 - 1
)

// Security is the part of an image that holds users, ACLs, quotas and delegation tokens. Images share it until it changes.
type Security struct {
	Users  SecurityTable[SCRAMCredential]
	ACLs   *acl.Set
	Quotas SecurityTable[Quota]
	Tokens SecurityTable[DelegationToken]

	used     Feature
	checksum uint64
}

// Security returns the image's users, ACLs, quotas and tokens. Do not modify.
func (im *Image) Security() *Security { return im.security }

// FeatureInUse reports whether the cluster has ever used a feature.
func (s *Security) FeatureInUse(f Feature) bool { return s.used&f == f }

// Credential finds a user's credential for a mechanism.
func (s *Security) Credential(user string, m scram.Mechanism) (scram.Credential, bool) {
	c, ok := s.Users.Get(CredentialKey(user, m))
	return c.Credential, ok
}

// Token finds a delegation token, which may have expired.
func (s *Security) Token(id string) (DelegationToken, bool) {
	return s.Tokens.Get(DelegationToken{ID: id})
}

// AllTokens iterates over the delegation tokens, including expired ones, as delegation.Token
// values.
func (s *Security) AllTokens() iter.Seq[delegation.Token] {
	return func(yield func(delegation.Token) bool) {
		s.Tokens.All()(func(t DelegationToken) bool { return yield(delegation.Token(t)) })
	}
}

// SecurityTable is an immutable set of records. Two tables that compare equal with == have the same contents.
type SecurityTable[T SecurityRecord] struct{ tree radix.Tree[SecurityRecord] }

// Len is the number of records.
func (t SecurityTable[T]) Len() int { return radix.Len(t.tree) }

// Get finds the stored record whose key fields equal those of the argument.
func (t SecurityTable[T]) Get(key T) (T, bool) {
	r, _ := radix.Get(t.tree, key.key())
	found, ok := r.(T)
	return found, ok
}

// All iterates over the records in the order of their keys.
func (t SecurityTable[T]) All() iter.Seq[T] {
	return func(yield func(T) bool) {
		radix.Values(t.tree)(func(r SecurityRecord) bool { return yield(r.(T)) })
	}
}

// AlterSecurity changes users, ACLs, quotas and tokens atomically: Delete first, then Put. Outside
// Put, only the key fields of an entry are read.
type AlterSecurity struct {
	Put, Delete         []SecurityRecord
	IfPresent, IfAbsent []SecurityRecord // preconditions
}

// UseFeature records the first use of a feature. Only releases before 0.9.0 propose it.
type UseFeature struct{ Feature Feature }

func (AlterSecurity) isCommand() {}
func (UseFeature) isCommand()    {}

// featuresOf returns the recorded features that a command uses.
func featuresOf(c Command) (f Feature) {
	switch c := c.(type) {
	case UseFeature:
		return c.Feature
	case AlterMirror:
		return c.features()
	case ReportMirror:
		return FeatureMirror
	case AlterRestore:
		if len(c.Restore.Lost) > 0 {
			return FeatureIngest | FeatureRestoreLosses
		}
	case SetStoreOwnership, ReleaseStoreOwnership, CommitArchives, AdoptArchives:
		return FeatureArchive
	case AlterSecurity:
		for _, r := range slices.Concat(c.Put, c.Delete) {
			f |= r.feature()
		}
		return max(f, FeatureSCRAMUsers) // also for an empty command
	}
	if usesIngest(c) {
		return FeatureIngest
	}
	return 0
}

// alterSecurity applies c to im, a fresh copy, and records the use of features.
func (im *Image) alterSecurity(c AlterSecurity, uses Feature) (Delta, error) {
	s := *im.security
	if slices.ContainsFunc(c.IfAbsent, s.has) || slices.ContainsFunc(c.IfPresent, func(r SecurityRecord) bool { return !s.has(r) }) {
		return Delta{}, preconditionf("another request changed the same user, ACL, quota or token")
	}
	for _, r := range c.Delete {
		s.remove(r)
	}
	for _, r := range c.Put {
		if a, ok := r.(ACL); ok && !a.storable() {
			return Delta{}, preconditionf("an ACL with resource type %d and pattern type %d is not valid", a.Type, a.Pattern)
		}
		s.remove(r)
		s.add(r)
	}
	s.checksum ^= s.used.sum() ^ (s.used | uses).sum()
	s.used |= uses
	im.checksum ^= im.security.checksum ^ s.checksum
	im.security = &s
	return Delta{Security: true}, nil
}

// treeOf returns the tree for a record that is not an ACL.
func (s *Security) treeOf(r SecurityRecord) *radix.Tree[SecurityRecord] {
	switch r.(type) {
	case SCRAMCredential:
		return &s.Users.tree
	case Quota:
		return &s.Quotas.tree
	}
	return &s.Tokens.tree
}

func (s *Security) has(r SecurityRecord) bool {
	if a, ok := r.(ACL); ok {
		return s.ACLs.Has(acl.Binding(a))
	}
	_, ok := radix.Get(*s.treeOf(r), r.key())
	return ok
}

func (s *Security) add(r SecurityRecord) {
	s.checksum ^= r.sum()
	if a, ok := r.(ACL); ok {
		s.ACLs = s.ACLs.With(acl.Binding(a))
		return
	}
	tree := s.treeOf(r)
	*tree = radix.With(*tree, r.key(), r)
}

func (s *Security) remove(r SecurityRecord) {
	if a, ok := r.(ACL); ok {
		if s.has(a) {
			s.ACLs = s.ACLs.Without(acl.Binding(a))
			s.checksum ^= a.sum()
		}
		return
	}
	tree := s.treeOf(r)
	if old, ok := radix.Get(*tree, r.key()); ok {
		*tree = radix.Without(*tree, r.key())
		s.checksum ^= old.sum()
	}
}

// records lists all records.
func (s *Security) records() (all []SecurityRecord) {
	for b := range s.ACLs.All() {
		all = append(all, ACL(b))
	}
	for _, tree := range []radix.Tree[SecurityRecord]{s.Users.tree, s.Quotas.tree, s.Tokens.tree} {
		all = slices.AppendSeq(all, radix.Values(tree))
	}
	return all
}

// HasInvalidTopicName reports whether the ACL is for topics, but its name or prefix cannot match
// any valid topic name.
func (a ACL) HasInvalidTopicName() bool {
	isWildcard := a.Name == acl.Wildcard && a.Pattern == acl.Literal
	return a.Type == acl.Topic && !isWildcard && a.Name != "." && a.Name != ".." && CheckTopicName(a.Name) != nil
}
