package config

import (
	"slices"
	"strings"
)

// HTTPListener is the HTTP port's key in Broker.Security, and its name in settings, logs and
// metrics. The names of client listeners are in upper case, so it cannot collide with one of them.
const HTTPListener = "http"

// HTTPPort is an additional HTTP port. It uses the same certificates and authentication as the main
// HTTP port, HTTPListener.
type HTTPPort struct {
	Addr string // host:port; empty: not opened
	TLS  bool
}

// SingleSignOn is the karst.console.oidc.* settings. The issuer is that of OAUTHBEARER.
type SingleSignOn struct {
	ClientID, ClientSecret string
	Scopes                 []string
	RedirectURL            string // empty: derived from the address that the browser has used
}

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

// origin returns SCHEME://HOST[:PORT] as a browser sends it, or "" if written is not a valid
// origin.
func origin(written string) string {
	scheme, host, _ := strings.Cut(strings.ToLower(strings.TrimSuffix(written, "/")), "://")
	usual, known := map[string]string{"http": ":80", "https": ":443"}[scheme]
	if !known || strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789.-_:[]") != "" || host == "" {
		return ""
	}
	return scheme + "://" + strings.TrimSuffix(host, usual)
}

func checkOrigins(value string) string {
	if slices.ContainsFunc(SplitList(value), func(o string) bool { return origin(o) == "" }) {
		return "Expected origins such as https://app.example or http://localhost:3000, without a path or wildcard"
	}
	return ""
}

// UsesHTTPS reports whether the HTTP port uses TLS.
func (b *Broker) UsesHTTPS() bool { return b.Security[HTTPListener].TLS != nil && !b.HTTPPlain }

// http reads the addresses and the security settings of the HTTP ports. b.Listeners must have been
// read before.
func (p *brokerParser) http(b *Broker) {
	s := prefixedOptions{p, []string{ListenerPrefix(HTTPListener)}}
	var sec ListenerSecurity
	var secure bool
	b.HTTPAddr, secure = CutHTTPScheme(p.string("karst.http.addr"))
	b.RESTPort.Addr, b.RESTPort.TLS = CutHTTPScheme(p.string("karst.rest.addr"))
	b.RegistryPort.Addr, b.RegistryPort.TLS = CutHTTPScheme(p.string("karst.registry.addr"))
	if secure || b.RESTPort.TLS || b.RegistryPort.TLS {
		sec.TLS, b.HTTPPlain = s.httpTLS(b), !secure
	}
	for _, written := range p.list("karst.http.origins") {
		b.HTTPOrigins = append(b.HTTPOrigins, origin(written))
	}
	b.SingleSignOn = p.singleSignOn(b)
	if s.mechanism(oauthBearer).overrides("sasl.oauthbearer.jwks.endpoint.url") && !b.hasListener(HTTPListener) ||
		b.SingleSignOn != nil && !b.acceptsTokens() {
		sec.SASL = s.httpTokens()
	} else if !b.hasListener(HTTPListener) {
		p.warnOfUnusedTokenSettings()
	}
	if sec.TLS != nil || sec.SASL != nil {
		putInMap(&b.Security, HTTPListener, sec)
	}
	b.NoHTTPPasswords = !p.bool("karst.http.passwords")
	if b.NoHTTPPasswords && !b.acceptsTokens() && (sec.TLS == nil || sec.TLS.ClientAuth == "none") {
		p.warn("no one can authenticate over HTTP, because passwords are disabled, and single sign-on, tokens and "+
			"client certificates are not configured",
			"karst.http.passwords")
	}
}

// warnOfUnusedTokenSettings warns about OAUTHBEARER settings of the HTTP port that have no effect,
// because the port validates tokens with the settings of the client listeners.
func (p *brokerParser) warnOfUnusedTokenSettings() {
	prefix := ListenerPrefix(HTTPListener)
	for _, o := range p.layers.listenerOptions() {
		if strings.HasPrefix(o.Name, prefix) && strings.Contains(o.Name, "sasl.oauthbearer.") {
			p.warn("has no effect because "+prefix+"sasl.oauthbearer.jwks.endpoint.url is not set; the "+
				"HTTP port validates tokens with the same settings as the Kafka listeners", o.Name)
		}
	}
}

func (p *brokerParser) singleSignOn(b *Broker) *SingleSignOn {
	const option = "karst.console.oidc.client.id"
	if p.string(option) == "" {
		return nil
	}
	if !b.Authorization.Enabled {
		p.warn("authorizer.class.name is not set, so every user of the identity provider has full access to the console",
			option)
	}
	return &SingleSignOn{
		ClientID: p.string(option), ClientSecret: p.string("karst.console.oidc.client.secret"),
		Scopes: p.list("karst.console.oidc.scopes"), RedirectURL: p.string("karst.console.oidc.redirect.url"),
	}
}

const oauthBearer = "OAUTHBEARER"

// hasListener reports whether a client listener has this name. A listener that is called HTTP
// shares the prefix of its settings with the HTTP port.
func (b *Broker) hasListener(name string) bool {
	return slices.ContainsFunc(b.Listeners, func(l Listener) bool { return strings.EqualFold(l.Name, name) })
}

func (b *Broker) acceptsTokens() bool {
	isBearer := func(m Mechanism) bool { return m.Name == oauthBearer }
	return b.anySecureListener(func(l ListenerSecurity) bool {
		return l.SASL != nil && slices.ContainsFunc(l.SASL.Mechanisms, isBearer)
	})
}

// httpTokens reads the OAUTHBEARER settings of an HTTP port that has a token issuer of its
// own. Its tokens are always signed.
func (s prefixedOptions) httpTokens() *SASL {
	tokens, m := s.sasl(), Mechanism{Name: oauthBearer}
	m.JAAS, m.JAASOption = s.mechanism(oauthBearer).lookup("sasl.jaas.config")
	tokens.Mechanisms, tokens.OAuth.Unsecured = []Mechanism{m}, false
	return tokens
}

// httpTLS reads the TLS settings of the HTTP port. They differ from a listener's in when client
// certificates are requested. Health probes have no certificate, so the broker-wide ssl.client.auth
// never makes one mandatory. And because a certificate authenticates its owner, that setting
// applies only if a listener already maps the same certificates to the same principals.
func (s prefixedOptions) httpTLS(b *Broker) *TLS {
	const clientAuth = "ssl.client.auth"
	t := s.tlsSettings()
	trusts := t.TrustStore != "" || t.TrustPEM != ""
	if s.overrides(clientAuth) {
		if t.ClientAuth != "none" && !trusts {
			s.p.conflict(s.prefixes[0]+clientAuth+": no truststore is configured, so a client certificate from "+
				"any public CA would be accepted; set ssl.truststore.location to a file with the CA that signs your "+
				"client certificates", s.prefixes[0]+clientAuth)
		}
		return t
	}
	asked := t.ClientAuth != "none" && trusts
	t.ClientAuth = "none"
	for _, l := range b.Security {
		if asked && l.SASL == nil && l.TLS.ClientAuth != "none" && l.TLS.PrincipalRules == t.PrincipalRules &&
			l.TLS.TrustStore == t.TrustStore && l.TLS.TrustPEM == t.TrustPEM {
			t.ClientAuth = "requested"
		}
	}
	return t
}
