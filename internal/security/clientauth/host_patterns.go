package clientauth

import (
	"cmp"
	"net"
	"path"
	"slices"
	"strings"
)

// HostPatterns are hosts, each with or without a port. A * in the first label of a name stands for
// any characters but a dot, so a pattern never matches another domain.
type HostPatterns []string

// match reports whether a pattern covers an address, whose port is Kafka's default if it has none.
func (h HostPatterns) match(addr string) bool {
	label, domain, port := splitAddress(addr)
	return slices.ContainsFunc(h, func(pattern string) bool {
		wantLabel, wantDomain, wantPort := splitAddress(pattern)
		matches, _ := path.Match(wantLabel, label) // a malformed pattern matches nothing
		return (label == wantLabel || matches && domain != "" && net.ParseIP(label+"."+domain) == nil) &&
			domain == wantDomain && (wantPort == "" || wantPort == cmp.Or(port, "9092"))
	})
}

func splitAddress(addr string) (firstLabel, domain, port string) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		host = strings.Trim(addr, "[]")
	}
	firstLabel, domain, _ = strings.Cut(strings.ToLower(strings.TrimSuffix(host, ".")), ".")
	return firstLabel, domain, port
}
