package config

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// ListenerSecurity holds the TLS and SASL settings of one listener. Package internal/node/authn checks that
// they are consistent.
type ListenerSecurity struct {
	TLS     *TLS              // nil: plain text
	SASL    *SASL             // nil: no SASL
	Classes map[string]string // the Java classes that are set for this listener, by option
}

// TLS is the ssl.* settings of a listener.
type TLS struct {
	KeyStore, ChainPEM string // ssl.keystore.location, ssl.keystore.certificate.chain
	KeyFile, KeyPEM    string // karst.ssl.key.location, ssl.keystore.key
	TrustStore         string // ssl.truststore.location
	TrustPEM           string // ssl.truststore.certificates
	CRL                string // karst.ssl.crl.location

	KeyStoreType, TrustStoreType                      string
	KeyStorePassword, KeyPassword, TrustStorePassword string

	ClientAuth                      string // none, requested or required
	PrincipalRules                  string
	Protocols, CipherSuites         []string
	AllowDNChanges, AllowSANChanges bool
}

// SASL is the sasl.* settings of a listener.
type SASL struct {
	Mechanisms      []Mechanism
	JAASFile        string        // karst.sasl.jaas.file
	MaxReceiveBytes int           // sasl.server.max.receive.size
	FailureDelay    time.Duration // connection.failed.authentication.delay.ms
	OAuth           OAuth
}

// Mechanism is the settings of one SASL mechanism on one listener.
type Mechanism struct {
	Name             string
	JAAS, JAASOption string        // sasl.jaas.config, and the full name under which it is set
	Handler          string        // sasl.server.callback.handler.class
	MaxReauth        time.Duration // connections.max.reauth.ms; 0: never
}

// OAuth is the sasl.oauthbearer.* settings of a listener.
type OAuth struct {
	KeySetURL                    string
	AllowedURLs                  []string
	Refresh, Backoff, MaxBackoff time.Duration
	Issuer                       string
	Audiences                    []string
	AnyIssuer, AnyAudience       bool
	SubjectClaim                 string
	ClockSkew, MaxLifetime       time.Duration
	Unsecured                    bool
	TrustStore                   string   // empty: the system's CAs
	GroupsClaim                  string   // the same for all listeners; empty: users have no groups
	SharedUsers                  []string // principals
	UnverifiedAddress            bool
}

// AuthenticatesClients reports whether any listener authenticates clients, with SASL or with a
// certificate.
func (b *Broker) AuthenticatesClients() bool {
	return b.anySecureListener(func(l ListenerSecurity) bool { return l.SASL != nil || l.TLS.ClientAuth != "none" })
}

func (b *Broker) anySecureListener(holds func(ListenerSecurity) bool) bool {
	for _, l := range b.Security {
		if holds(l) {
			return true
		}
	}
	return false
}

// ListenerPrefix returns the prefix of the settings for one listener.
func ListenerPrefix(listener string) string { return listenerPrefix + strings.ToLower(listener) + "." }

// CutListenerPrefix splits the name of a listener's setting into its prefix and the option that it overrides.
func CutListenerPrefix(name string) (prefix, option string, ok bool) {
	option, ok = baseName(name)
	return strings.TrimSuffix(name, option), option, ok
}

// ThrottleRateOptionNames names the broker's options that DescribeConfigs lists only while they are
// set, as in Kafka. Tools that remove a throttle wait until it is no longer listed.
func ThrottleRateOptionNames() []string {
	return []string{
		"follower.replication.throttled.rate", "leader.replication.throttled.rate",
		"replica.alter.log.dirs.io.max.bytes.per.second",
	}
}

// BrokerOptions returns the broker's options, and those that are set for single listeners, by name.
func (l *Layers) BrokerOptions() []Option {
	options := append(Options(ScopeBroker), l.listenerOptions()...)
	slices.SortFunc(options, compareOptionNames)
	return options
}

func compareOptionNames(a, b Option) int { return strings.Compare(a.Name, b.Name) }

// listenerOptions returns the options that are set for single listeners, by name.
func (l *Layers) listenerOptions() []Option {
	var options []Option
	for _, layer := range l.brokerLayers() {
		for name := range layer.values {
			if o, ok := Lookup(ScopeBroker, name); ok && strings.HasPrefix(name, listenerPrefix) {
				options = append(options, o)
			}
		}
	}
	slices.SortFunc(options, compareOptionNames)
	return slices.CompactFunc(options, func(a, b Option) bool { return a.Name == b.Name })
}

// prefixedOptions reads options under the first of several prefixes that sets them, or else in
// their general form.
type prefixedOptions struct {
	p        *brokerParser
	prefixes []string
}

// lookup returns the effective value and the name under which it is set.
func (s prefixedOptions) lookup(option string) (value, name string) {
	for _, prefix := range s.prefixes {
		for _, layer := range s.p.layers.brokerLayers() {
			if raw, set := layer.values[prefix+option]; set {
				return s.p.option(option).canonicalOrRaw(raw), prefix + option
			}
		}
	}
	return s.p.string(option), option
}

func (s prefixedOptions) overrides(option string) bool {
	_, name := s.lookup(option)
	return name != option
}

func (s prefixedOptions) string(option string) string {
	value, _ := s.lookup(option)
	return value
}

func (s prefixedOptions) bool(option string) bool { return s.string(option) == "true" }

func (s prefixedOptions) int(option string) int {
	n, _ := strconv.Atoi(s.string(option)) // checked already
	return n
}

func (s prefixedOptions) duration(option string, unit time.Duration) time.Duration {
	return min(time.Duration(max(0, s.int(option))), century/unit) * unit
}

// unlessOverridden reads an option for a listener. It returns "" if the listener only inherits the
// option from the broker and sets one of the alternatives itself.
func (s prefixedOptions) unlessOverridden(option string, alternatives ...string) string {
	for _, other := range alternatives {
		if s.overrides(other) && s.string(other) != "" && !s.overrides(option) {
			return ""
		}
	}
	return s.string(option)
}

// listenerSecurity reads the TLS and SASL settings and the connection limit of each listener into
// b.
func (p *brokerParser) listenerSecurity(b *Broker) {
	for _, l := range b.Listeners {
		s := prefixedOptions{p, []string{ListenerPrefix(l.Name)}}
		if s.overrides("max.connections") {
			putInMap(&b.Network.PerListener, l.Name, s.int("max.connections"))
		}
		var sec ListenerSecurity
		class := func(s prefixedOptions, option string) {
			if value, name := s.lookup(option); value != "" && value != p.option(option).Default {
				putInMap(&sec.Classes, name, value)
			}
		}
		if strings.HasPrefix(l.Protocol, "SASL_") {
			sec.SASL = s.sasl()
			class(s.mechanism("OAUTHBEARER"), "sasl.oauthbearer.jwt.validator.class")
		}
		if strings.HasSuffix(l.Protocol, "SSL") {
			sec.TLS = s.tls(sec.SASL != nil)
			class(s, "ssl.engine.factory.class")
		}
		if sec.TLS != nil || sec.SASL != nil {
			class(s, "principal.builder.class")
			putInMap(&b.Security, l.Name, sec)
		}
	}
}

func putInMap[V any](m *map[string]V, key string, value V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = value
}

// tlsSettings reads a listener's ssl.* settings. It opens no key store or trust store.
func (s prefixedOptions) tlsSettings() *TLS {
	const store, chain = "ssl.keystore.location", "ssl.keystore.certificate.chain"
	const keyFile, key = "karst.ssl.key.location", "ssl.keystore.key"
	const trustStore, trusted, clientAuth = "ssl.truststore.location", "ssl.truststore.certificates", "ssl.client.auth"
	return &TLS{
		KeyStore: s.unlessOverridden(store, chain), ChainPEM: s.unlessOverridden(chain, store),
		KeyFile: s.unlessOverridden(keyFile, key, store), KeyPEM: s.unlessOverridden(key, keyFile, store),
		TrustStore: s.unlessOverridden(trustStore, trusted), TrustPEM: s.unlessOverridden(trusted, trustStore),

		CRL:                s.string("karst.ssl.crl.location"),
		KeyStoreType:       s.string("ssl.keystore.type"),
		TrustStoreType:     s.string("ssl.truststore.type"),
		KeyStorePassword:   s.string("ssl.keystore.password"),
		KeyPassword:        s.string("ssl.key.password"),
		TrustStorePassword: s.string("ssl.truststore.password"),
		ClientAuth:         s.string(clientAuth),
		PrincipalRules:     s.string("ssl.principal.mapping.rules"),
		Protocols:          SplitList(s.string("ssl.enabled.protocols")),
		CipherSuites:       SplitList(s.string("ssl.cipher.suites")),
		AllowDNChanges:     s.bool("ssl.allow.dn.changes"),
		AllowSANChanges:    s.bool("ssl.allow.san.changes"),
	}
}

func (s prefixedOptions) tls(withSASL bool) *TLS {
	const clientAuth = "ssl.client.auth"
	t := s.tlsSettings()
	if withSASL && t.ClientAuth != "none" && !s.overrides(clientAuth) { // KIP-684
		s.p.warn("does not apply to SASL_SSL listeners (as in Kafka); to request client certificates, set "+
			s.prefixes[0]+clientAuth+"="+t.ClientAuth, clientAuth)
		t.ClientAuth = "none"
	}
	if t.AcceptsAnyCA() { // for a listener without SASL, see also CheckTrustStore
		s.p.warn(noTrustStore, clientAuth)
	}
	return t
}

func (s prefixedOptions) mechanism(name string) prefixedOptions {
	return prefixedOptions{s.p, []string{s.prefixes[0] + strings.ToLower(name) + ".", s.prefixes[0]}}
}

func (s prefixedOptions) sasl() *SASL {
	o := s.mechanism("OAUTHBEARER")
	out := &SASL{
		JAASFile:        s.string("karst.sasl.jaas.file"),
		MaxReceiveBytes: s.int("sasl.server.max.receive.size"),
		FailureDelay:    s.p.duration("connection.failed.authentication.delay.ms"),
		OAuth: OAuth{
			KeySetURL:    o.string("sasl.oauthbearer.jwks.endpoint.url"),
			AllowedURLs:  SplitList(o.string("karst.sasl.oauthbearer.allowed.urls")),
			Refresh:      o.duration("sasl.oauthbearer.jwks.endpoint.refresh.ms", time.Millisecond),
			Backoff:      o.duration("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", time.Millisecond),
			MaxBackoff:   o.duration("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", time.Millisecond),
			Issuer:       o.string("sasl.oauthbearer.expected.issuer"),
			Audiences:    SplitList(o.string("sasl.oauthbearer.expected.audience")),
			AnyIssuer:    o.bool("sasl.oauthbearer.allow.unverified.issuer"),
			AnyAudience:  o.bool("sasl.oauthbearer.allow.unverified.audience"),
			SubjectClaim: o.string("sasl.oauthbearer.sub.claim.name"),
			ClockSkew:    o.duration("sasl.oauthbearer.clock.skew.seconds", time.Second),
			MaxLifetime:  o.duration("karst.sasl.oauthbearer.max.lifetime.ms", time.Millisecond),
			Unsecured:    o.bool("karst.sasl.oauthbearer.unsecured"),

			TrustStore:        o.string("karst.sasl.oauthbearer.truststore.location"),
			GroupsClaim:       s.p.string(groupsClaimOption),
			SharedUsers:       splitPrincipals(o.string("karst.sasl.oauthbearer.shared.users")),
			UnverifiedAddress: o.bool("karst.sasl.oauthbearer.allow.unverified.address"),
		},
	}
	for _, name := range SplitList(strings.ToUpper(s.string("sasl.enabled.mechanisms"))) {
		own := s.mechanism(name)
		m := Mechanism{
			Name:      name,
			Handler:   own.string("sasl.server.callback.handler.class"),
			MaxReauth: own.duration("connections.max.reauth.ms", time.Millisecond),
		}
		m.JAAS, m.JAASOption = own.lookup("sasl.jaas.config")
		out.Mechanisms = append(out.Mechanisms, m)
	}
	return out
}

const noTrustStore = "no trust store is set, so client certificates signed by any CA that the system trusts are " +
	"accepted; set ssl.truststore.location to a file with the CA that signs your client certificates. To trust " +
	"all public CAs, set it to the system's CA bundle, such as /etc/ssl/certs/ca-certificates.crt"

// CheckTrustStore returns a *ConflictError if a certificate from any public CA would authenticate a
// user on the listener, unless karst.allow.empty permits that. With SASL, a certificate identifies
// no user.
func (b *Broker) CheckTrustStore(listener string) error {
	l, prefix := b.Security[listener], ListenerPrefix(listener)
	allowed := slices.ContainsFunc(b.AllowEmpty, func(name string) bool {
		name = strings.TrimPrefix(name, prefix)
		return name == "ssl.truststore.location" || name == "ssl.truststore.certificates"
	})
	if l.TLS == nil || l.SASL != nil || !l.TLS.AcceptsAnyCA() || allowed {
		return nil
	}
	return &ConflictError{
		Names:  []string{prefix + "ssl.client.auth", "ssl.client.auth"},
		Reason: "ssl.client.auth: listener " + listener + ": " + noTrustStore,
	}
}

// AcceptsAnyCA reports whether client certificates of every CA that the system trusts are accepted.
func (t *TLS) AcceptsAnyCA() bool {
	return t.ClientAuth != "none" && t.TrustStore == "" && t.TrustPEM == ""
}
