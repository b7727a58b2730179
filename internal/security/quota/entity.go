// Package quota validates client quotas and computes throttle times by Kafka's rules. Rules finds
// the quota that applies to a client, and Limiter tracks the client's usage. The package does no
// I/O, and callers pass the current time.
package quota

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
)

// Kind is the resource that a quota limits.
type Kind int8

// The kinds, and the units in which they are charged.
const (
	Produce    Kind = iota // bytes
	Fetch                  // bytes
	Request                // hundredths of a second in a handler
	Mutation               // partitions created or deleted
	Connection             // new connections from an address

	kinds = iota
)

var keys = [kinds]string{
	"producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate",
}

func (k Kind) String() string { return keys[k] }

// Errors for a malformed quota or filter.
var (
	ErrInvalid    = errors.New("invalid quota")
	ErrFilterType = errors.New("unsupported entity type")
)

// Rule is one limit of an entity.
type Rule struct {
	Entity Entity
	Key    string // producer_byte_rate, for example
	Value  float64
}

// Entity is the subject of a quota: a user, a client id, both, or an IP address.
type Entity struct{ User, ClientID, IP Name }

// Name is one part of an entity. Its Name is empty unless Scope is Exact.
type Name struct {
	Scope Scope
	Name  string
}

// Scope specifies whether a part of an entity is absent, the default, or an exact name.
type Scope int8

// The scopes. Their values are stored in the metadata log.
const (
	Unset   Scope = 0 // the entity has no such part
	Default Scope = 1
	Exact   Scope = 2
)

var partTypes = []string{"user", "client-id", "ip"}

// Part is one part of an entity as the protocol writes it. A nil Name is the default.
type Part struct {
	Type string
	Name *string
}

func (p Part) name() Name {
	if p.Name == nil {
		return Name{Scope: Default}
	}
	return Name{Scope: Exact, Name: *p.Name}
}

// fields lists the parts of e in the order of partTypes.
func (e *Entity) fields() [3]*Name {
	return [3]*Name{&e.User, &e.ClientID, &e.IP}
}

// NewEntity builds an entity from its parts.
func NewEntity(parts []Part) (e Entity, _ error) {
	if len(parts) == 0 {
		return e, fmt.Errorf("%w: the entity is empty", ErrInvalid)
	}
	for _, p := range parts {
		i := slices.Index(partTypes, p.Type)
		switch {
		case i < 0:
			return e, fmt.Errorf("%w: entity type must be user, client-id or ip, got %.100q", ErrInvalid, p.Type)
		case e.fields()[i].Scope != Unset:
			return e, fmt.Errorf("%w: entity type %s appears twice", ErrInvalid, p.Type)
		case p.Type == "ip" && len(parts) > 1:
			return e, fmt.Errorf("%w: ip cannot be combined with user or client-id", ErrInvalid)
		}
		*e.fields()[i] = p.name()
	}
	return e, nil
}

// Parts is the inverse of NewEntity.
func Parts(e Entity) (parts []Part) {
	for i, f := range e.fields() {
		switch f.Scope {
		case Default:
			parts = append(parts, Part{Type: partTypes[i]})
		case Exact:
			parts = append(parts, Part{partTypes[i], &f.Name})
		}
	}
	return parts
}

// Describe names an entity for a log line.
func Describe(parts []Part) string {
	var words []string
	for _, p := range parts {
		if p.Name == nil {
			words = append(words, "default "+p.Type)
		} else {
			words = append(words, p.Type+" "+*p.Name)
		}
	}
	return strings.Join(words, ", ")
}

// Check returns an error if a quota cannot be set.
func Check(q Rule) error {
	for _, p := range Parts(q.Entity) {
		if p.Name != nil && (*p.Name == "" || len(*p.Name) > math.MaxInt16) {
			return fmt.Errorf("%w: the %s name must be 1 to %d bytes long", ErrInvalid, p.Type, math.MaxInt16)
		}
	}
	if _, err := netip.ParseAddr(q.Entity.IP.Name); err != nil && q.Entity.IP.Scope == Exact {
		return fmt.Errorf("%w: %.100q is not an IP address", ErrInvalid, q.Entity.IP.Name)
	}
	allowed := keys[:Connection]
	if q.Entity.IP.Scope != Unset {
		allowed = keys[Connection:]
	}
	switch {
	case !slices.Contains(allowed, q.Key):
		return fmt.Errorf("%w: key %.100q, expected %s", ErrInvalid, q.Key, strings.Join(allowed, " or "))
	case !(q.Value > 0) || math.IsInf(q.Value, 0):
		return fmt.Errorf("%w: %s must be a number greater than 0", ErrInvalid, q.Key)
	case q.Key != Request.String() && q.Key != Mutation.String() && q.Value != math.Trunc(q.Value):
		return fmt.Errorf("%w: %s cannot be a fractional value", ErrInvalid, q.Key)
	}
	return nil
}

// Component is a condition on one part of an entity.
type Component struct {
	Part
	AnyName bool // matches every name and the default
}

// Filter returns a predicate for the entities that meet all components. With strict they must have no other parts.
func Filter(components []Component, strict bool) (func(Entity) bool, error) {
	var parts []Part
	for _, c := range components {
		if c.Type != "" && !slices.Contains(partTypes, c.Type) {
			return nil, fmt.Errorf("%w %.100q, expected user, client-id or ip", ErrFilterType, c.Type)
		}
		parts = append(parts, c.Part)
	}
	if _, err := NewEntity(parts); err != nil && len(parts) > 0 {
		return nil, err
	}
	return func(e Entity) bool {
		for _, c := range components {
			have := *e.fields()[slices.Index(partTypes, c.Type)]
			if have.Scope == Unset || !c.AnyName && have != c.name() {
				return false
			}
		}
		return !strict || len(Parts(e)) == len(components)
	}, nil
}
