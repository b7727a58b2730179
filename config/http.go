package config

import "strings"

// HTTPListener is the HTTP port's key in Broker.Logins, and its name in settings, logs and metrics.
// Client listeners have names in upper case, so it is none of them.
const HTTPListener = "http"

// CutHTTPScheme splits a value of karst.http.addr into HOST:PORT and whether the port uses TLS.
func CutHTTPScheme(value string) (addr string, secure bool) {
	scheme, rest, _ := strings.Cut(value, "://")
	if secure = strings.EqualFold(scheme, "https"); rest != "" && (secure || strings.EqualFold(scheme, "http")) {
		return strings.TrimSuffix(rest, "/"), secure
	}
	return value, false
}

func checkHTTPAddress(value string) string {
	addr, _ := CutHTTPScheme(value)
	if strings.Contains(addr, "://") || addr == "" && value != "" {
		return "Expected HOST:PORT or https://HOST:PORT"
	}
	return checkAddress(addr)
}

// HTTPS reports whether the HTTP port uses TLS.
func (b *Broker) HTTPS() bool { return b.Logins[HTTPListener].TLS != nil }

// http reads the address and the security of the HTTP port. The listeners have been read.
func (p *brokerParser) http(b *Broker) {
	var secure bool
	if b.HTTPAddr, secure = CutHTTPScheme(p.string("karst.http.addr")); secure {
		put(&b.Logins, HTTPListener, Login{TLS: httpTLS(prefixed{p, []string{ListenerPrefix(HTTPListener)}}, b)})
	}
}

// httpTLS differs from a listener's TLS in when it asks for certificates. Health probes have none,
// so the general ssl.client.auth never makes one mandatory. And a certificate logs in, so the
// general setting applies only if a listener already gives the same certificates the same names.
func httpTLS(s prefixed, b *Broker) *TLS {
	const clientAuth = "ssl.client.auth"
	t := s.stores()
	trusts := t.TrustStore != "" || t.TrustPEM != ""
	if s.overrides(clientAuth) {
		if t.ClientAuth != "none" && !trusts {
			s.p.conflict(s.prefixes[0]+clientAuth+": set ssl.truststore.location to the CA of your users; "+
				"without it, a certificate of any public CA would log in", s.prefixes[0]+clientAuth)
		}
		return t
	}
	asked := t.ClientAuth != "none" && trusts
	t.ClientAuth = "none"
	for _, l := range b.Logins {
		if asked && l.SASL == nil && l.TLS.ClientAuth != "none" && l.TLS.PrincipalRules == t.PrincipalRules &&
			l.TLS.TrustStore == t.TrustStore && l.TLS.TrustPEM == t.TrustPEM {
			t.ClientAuth = "requested"
		}
	}
	return t
}
