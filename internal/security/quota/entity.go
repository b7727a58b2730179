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
	KindProduce    Kind = iota // bytes
	KindFetch                  // bytes
	KindRequest                // hundredths of a second in a handler
	KindMutation               // partitions created or deleted
	KindConnection             // new connections from an address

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
type Entity struct{ User, ClientID, IP EntityName }

// EntityName is one part of an entity. Its Name is empty unless Scope is ScopeExact.
type EntityName struct {
	Scope Scope
	Name  string
}

// Scope specifies whether a part of an entity is absent, the default, or an exact name.
type Scope int8

// The scopes. Their values are stored in the metadata log.
const (
	ScopeUnset   Scope = 0 // the entity has no such part
	ScopeDefault Scope = 1
	ScopeExact   Scope = 2
)

var partTypes = []string{"user", "client-id", "ip"}

// Part is one part of an entity as the protocol writes it. A nil Name is the default.
type Part struct {
	Type string
	Name *string
}

func (p Part) name() EntityName {
	if p.Name == nil {
		return EntityName{Scope: ScopeDefault}
	}
	return EntityName{Scope: ScopeExact, Name: *p.Name}
}

// fields lists the parts of e in the order of partTypes.
func (e *Entity) fields() [3]*EntityName {
	return [3]*EntityName{&e.User, &e.ClientID, &e.IP}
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
		case e.fields()[i].Scope != ScopeUnset:
			return e, fmt.Errorf("%w: entity type %s appears twice", ErrInvalid, p.Type)
		case p.Type == "ip" && len(parts) > 1:
			return e, fmt.Errorf("%w: ip cannot be combined with user or client-id", ErrInvalid)
		}
		*e.fields()[i] = p.name()
	}
	return e, nil
}

// EntityParts is the inverse of NewEntity.
func EntityParts(e Entity) (parts []Part) {
	for i, f := range e.fields() {
		switch f.Scope {
		case ScopeDefault:
			parts = append(parts, Part{Type: partTypes[i]})
		case ScopeExact:
			parts = append(parts, Part{partTypes[i], &f.Name})
		}
	}
	return parts
}

// FormatEntity names an entity for a log line.
func FormatEntity(parts []Part) string {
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

// ValidateRule returns an error if a quota cannot be set.
func ValidateRule(q Rule) error {
	for _, p := range EntityParts(q.Entity) {
		if p.Name != nil && (*p.Name == "" || len(*p.Name) > math.MaxInt16) {
			return fmt.Errorf("%w: the %s name must be 1 to %d bytes long", ErrInvalid, p.Type, math.MaxInt16)
		}
	}
	if _, err := netip.ParseAddr(q.Entity.IP.Name); err != nil && q.Entity.IP.Scope == ScopeExact {
		return fmt.Errorf("%w: %.100q is not an IP address", ErrInvalid, q.Entity.IP.Name)
	}
	allowed := keys[:KindConnection]
	if q.Entity.IP.Scope != ScopeUnset {
		allowed = keys[KindConnection:]
	}
	switch {
	case !slices.Contains(allowed, q.Key):
		return fmt.Errorf("%w: key %.100q, expected %s", ErrInvalid, q.Key, strings.Join(allowed, " or "))
	case !(q.Value > 0) || math.IsInf(q.Value, 0):
		return fmt.Errorf("%w: %s must be a number greater than 0", ErrInvalid, q.Key)
	case q.Key != KindRequest.String() && q.Key != KindMutation.String() && q.Value != math.Trunc(q.Value):
		return fmt.Errorf("%w: %s cannot be a fractional value", ErrInvalid, q.Key)
	}
	return nil
}

// FilterComponent is a condition on one part of an entity.
type FilterComponent struct {
	Part
	AnyName bool // matches every name and the default
}

// NewEntityFilter returns a predicate for the entities that meet all components. With strict they
// must have no other parts.
func NewEntityFilter(components []FilterComponent, strict bool) (func(Entity) bool, error) {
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
			if have.Scope == ScopeUnset || !c.AnyName && have != c.name() {
				return false
			}
		}
		return !strict || len(EntityParts(e)) == len(components)
	}, nil
}
