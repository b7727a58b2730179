package acl

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// PrincipalsGainingRead returns the sorted principals that, from at least one address, may read the
// topic to but not the topic from. WildcardPrincipal stands for the users whom no ACL names.
//
// Group membership is known only when a user authenticates. So a user or group with a Deny is also
// included if some membership could supply the missing Allow.
func (p *Policy) PrincipalsGainingRead(s *Set, from, to string) []string {
	hosts := map[string][]netip.Addr{WildcardPrincipal: {{}}} // one address of each rule, by principal
	denied := map[string]bool{}
	for _, name := range []string{from, to} {
		s.visitPatternsCovering(Topic, name, func(rs rules) {
			for _, r := range rs {
				if r.Operation == Read || r.Operation == All {
					hosts[r.Principal] = append(hosts[r.Principal], r.network.Addr())
					denied[r.Principal] = denied[r.Principal] || r.Permission == Deny
				}
			}
		})
	}
	gains := func(principals ...string) bool {
		q, addresses := Request{Principal: WildcardPrincipal, Operation: Read, Type: Topic}, hosts[WildcardPrincipal]
		for _, principal := range principals {
			addresses = slices.Concat(addresses, hosts[principal])
			if strings.HasPrefix(principal, GroupPrincipalPrefix) {
				q.Groups = append(q.Groups, principal)
			} else if q.Principal == WildcardPrincipal {
				q.Principal = principal
			}
		}
		return slices.ContainsFunc(addresses, func(host netip.Addr) bool {
			q.Host, q.Name = host, from
			before := p.Decide(s, q).Allowed
			q.Name = to
			return !before && p.Decide(s, q).Allowed
		})
	}
	all, readers := slices.Sorted(maps.Keys(hosts)), []string{}
	for _, principal := range all {
		gainsWith := func(other string) bool { return gains(principal, other) && !gains(other) }
		if gains(principal) || denied[principal] && slices.ContainsFunc(all, gainsWith) {
			readers = append(readers, principal)
		}
	}
	return readers
}
