package quota

import (
	"net/netip"
	"slices"
)

// Rules is an immutable index of quotas. A lookup takes no lock.
type Rules struct {
	rates [kinds]map[Entity]float64
}

// Limit is the quota that applies to a client.
type Limit struct {
	Kind Kind
	Rate float64 // units a second

	// rule is the entity of the quota that applies. account is that entity with each default name
	// replaced by the client's own name. Clients with the same account share a budget.
	account, rule Entity
}

// NewRules indexes quotas.
func NewRules(quotas []Rule) *Rules {
	r := &Rules{}
	for k := range r.rates {
		r.rates[k] = map[Entity]float64{}
	}
	for _, q := range quotas {
		if a, err := netip.ParseAddr(q.Entity.IP.Name); err == nil {
			q.Entity.IP.Name = a.Unmap().String() // an IPv6 address has several spellings
		}
		if k := slices.Index(keys[:], q.Key); k >= 0 {
			r.rates[k][q.Entity] = q.Value
		}
	}
	return r
}

// matchingRuleNames lists the ways in which a rule can cover a name, the most specific first.
func matchingRuleNames(name string) [3]EntityName {
	return [3]EntityName{{Scope: ScopeExact, Name: name}, {Scope: ScopeDefault}, {}}
}

// ClientLimit finds the most specific quota. The user takes precedence over the client id.
func (r *Rules) ClientLimit(k Kind, user, clientID string) (Limit, bool) {
	if len(r.rates[k]) == 0 {
		return Limit{}, false
	}
	for _, u := range matchingRuleNames(user) {
		for _, c := range matchingRuleNames(clientID) {
			rule := Entity{User: u, ClientID: c}
			if rate, ok := r.rates[k][rule]; ok {
				return Limit{k, rate, Entity{User: u.resolve(user), ClientID: c.resolve(clientID)}, rule}, true
			}
		}
	}
	return Limit{}, false
}

// HostLimit finds the connection quota of an address.
func (r *Rules) HostLimit(host netip.Addr) (Limit, bool) {
	name := host.String()
	for _, ip := range matchingRuleNames(name) {
		rule := Entity{IP: ip}
		if rate, ok := r.rates[KindConnection][rule]; ok {
			return Limit{KindConnection, rate, Entity{IP: ip.resolve(name)}, rule}, true
		}
	}
	return Limit{}, false
}

// ListenerLimit is a connection rate that all clients of a listener share.
func ListenerLimit(name string, rate float64) Limit {
	account := Entity{IP: EntityName{Name: name}} // without a scope, so no address has this account
	return Limit{KindConnection, rate, account, account}
}

// resolve replaces a default name with the client's own name, so that each client under a default
// quota has its own budget.
func (n EntityName) resolve(name string) EntityName {
	if n.Scope == ScopeDefault {
		return EntityName{Scope: ScopeExact, Name: name}
	}
	return n
}
