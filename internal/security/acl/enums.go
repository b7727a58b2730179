package acl

import "strconv"

// All values are the numbers of Kafka's protocol. The Any values and Match occur in filters only.

// ResourceType is a kind of resource.
type ResourceType int8

// The resource types.
const (
	AnyResourceType ResourceType = iota + 1
	Topic
	Group
	Cluster
	TransactionalID
	DelegationToken
	User
)

func (t ResourceType) String() string {
	return nameOf(t, "Any", "Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User")
}

// PatternType defines how a binding's name is compared with the name of a resource.
type PatternType int8

// The pattern types.
const (
	AnyPattern PatternType = iota + 1
	Match
	Literal
	Prefixed
)

func (p PatternType) String() string { return nameOf(p, "ANY", "MATCH", "LITERAL", "PREFIXED") }

// Operation is what a principal does to a resource.
type Operation int8

// The operations.
const (
	AnyOperation Operation = iota + 1
	All
	Read
	Write
	Create
	Delete
	Alter
	Describe
	ClusterAction
	DescribeConfigs
	AlterConfigs
	IdempotentWrite
	CreateTokens
	DescribeTokens
	TwoPhaseCommit
)

func (o Operation) String() string {
	return nameOf(o, "Any", "All", "Read", "Write", "Create", "Delete", "Alter", "Describe", "ClusterAction", "DescribeConfigs",
		"AlterConfigs", "IdempotentWrite", "CreateTokens", "DescribeTokens", "TwoPhaseCommit")
}

// implies reports whether allowing o also allows another operation. Denying o denies nothing else.
func (o Operation) implies(other Operation) bool {
	return other == Describe && (o == Read || o == Write || o == Delete || o == Alter) || other == DescribeConfigs && o == AlterConfigs
}

// Permission is the effect of a binding.
type Permission int8

// The permissions.
const (
	AnyPermission Permission = iota + 1
	Deny
	Allow
)

func (p Permission) String() string { return nameOf(p, "Any", "Deny", "Allow") }

// nameOf returns the name of a value; names start at 1.
func nameOf[T ~int8](v T, names ...string) string {
	if v < 1 || int(v) > len(names) {
		return "Unknown(" + strconv.Itoa(int(v)) + ")"
	}
	return names[v-1]
}
