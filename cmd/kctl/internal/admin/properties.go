package admin

import (
	"cmp"
	"crypto/tls"
	"errors"
	"io/fs"
	"maps"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/textfile"
)

// Properties are client properties as Kafka's and librdkafka's clients name them.
type Properties struct {
	Values    map[string]string
	getenv    func(string) string
	interrupt <-chan struct{}
	profile   Profile                     // the source of some of the values
	file      map[string]string           // the values from --command-config
	untrusted UntrustedProfileFile        // the untrusted file that configures the connection, if any
	origins   map[string][]ui.ValueOrigin // sources of the values that are not from the profile
	session   *ui.Session                 // gets the warnings; may be nil
}

// option converts a property's value to client options. It is nil for properties that are read elsewhere.
type option func(value string) ([]kgo.Opt, error)

// ClientProperties are the client properties that kctl supports, by name.
var ClientProperties = map[string]option{
	"bootstrap.servers": nil,
	"security.protocol": nil,

	"sasl.mechanism": nil, "sasl.username": nil, "sasl.password": nil, "sasl.jaas.config": nil,
	"sasl.tokenauth": nil, "sasl.oauthbearer.token": nil, "sasl.oauthbearer.token.endpoint.url": nil, "sasl.oauthbearer.scope": nil,
	"sasl.oauthbearer.client.id": nil, "sasl.oauthbearer.client.secret": nil,
	"sasl.client.callback.handler.class": nil, "sasl.login.callback.handler.class": nil,

	"ssl.ca.location": nil, "ssl.certificate.location": nil, "ssl.key.location": nil,
	"ssl.truststore.location": nil, "ssl.truststore.type": nil, "ssl.truststore.certificates": nil,
	"ssl.keystore.location": nil, "ssl.keystore.type": nil, "ssl.keystore.certificate.chain": nil, "ssl.keystore.key": nil,
	"ssl.truststore.password": nil, "ssl.keystore.password": nil, "ssl.key.password": nil,
	"ssl.endpoint.identification.algorithm": nil, "enable.ssl.certificate.verification": nil, "ssl.server.name": nil,

	"acks": nil, "compression.type": nil, "enable.idempotence": nil, "isolation.level": nil,

	// The ranges are those that franz-go supports.
	"client.id":                 textOption(kgo.ClientID, 256),
	"client.rack":               textOption(kgo.Rack, 512),
	"linger.ms":                 millisOption(kgo.ProducerLinger, 0, time.Minute),
	"request.timeout.ms":        millisOption(kgo.ProduceRequestTimeout, minTimeout, MaxTimeout),
	"metadata.max.age.ms":       millisOption(kgo.MetadataMaxAge, metadataMinAge, time.Hour),
	"connections.max.idle.ms":   idleTimeoutOption,
	"fetch.min.bytes":           bytesOption(kgo.FetchMinBytes),
	"fetch.max.bytes":           fetchSizeOption,
	"max.partition.fetch.bytes": bytesOption(kgo.FetchMaxPartitionBytes),
	"fetch.max.wait.ms":         millisOption(kgo.FetchMaxWait, 10*time.Millisecond, MaxTimeout),
	setupTimeout:                nil,
	"default.api.timeout.ms":    nil,
}

// isForOtherClients reports whether a property applies only to other clients (serializers, JVM,
// metrics).
func isForOtherClients(name string) bool {
	for _, p := range []string{
		"key.", "value.", "metric", "partitioner", "partition.assignment", "schema.registry", "basic.auth", "interceptor", "reconnect.",
		"retry.", "retries", "retriable", "receive.", "send.",
		"buffer.memory", "batch.size", "max.request.size", "delivery.timeout.ms", "max.in.flight", "max.block.ms", "max.poll", "group.", "auto.",
		"enable.auto", "session.", "heartbeat.",
		"security.providers", "ssl.protocol", "ssl.enabled", "ssl.provider", "ssl.cipher", "ssl.secure", "ssl.trustmanager",
		"ssl.keymanager", "sasl.login", "sasl.kerberos", "sasl.client", "allow.auto", "check.crcs", "exclude.internal",
		"client.dns", "socket.", "log_level", "debug", "api.version", "broker.", "transaction", "enable.metrics", "config.providers",
		"sasl.oauthbearer.method", "bearer.auth",
	} {
		if strings.HasPrefix(name, p) {
			return true
		}
	}
	return false
}

// options builds the client options and the dialer. timeout is the connection timeout unless a property overrides it.
func (p *Properties) options(timeout time.Duration) ([]kgo.Opt, *dialer, error) {
	var opts []kgo.Opt
	for _, name := range PropertyNames() {
		v, set := p.Values[name]
		if f := ClientProperties[name]; set && f != nil {
			more, err := f(v)
			if err != nil {
				return nil, nil, exit.Usagef("%s: %s", name, err)
			}
			opts = append(opts, more...)
		}
	}
	timeout, err := ParseTimeout(setupTimeout, p.Values[setupTimeout], timeout)
	if err != nil {
		return nil, nil, err
	}
	secure, sasl, err := p.security()
	if err != nil {
		return nil, nil, err
	}
	d := newDialer(timeout, secure)
	connect := clientauth.Settings(p.Values).RetryOnRateLimit(d.dial, func() { d.rateLimited.Store(true) })
	return append(append(opts, sasl...), kgo.Dialer(connect)), d, nil
}

const setupTimeout = "socket.connection.setup.timeout.ms"

func (p *Properties) protocol() string { return clientauth.Settings(p.Values).SecurityProtocol() }

// NewProperties wraps properties that do not come from the connection flags, such as a mirror's.
func NewProperties(s *ui.Session, values map[string]string, origins map[string][]ui.ValueOrigin,
	found UntrustedProfileFile,
) *Properties {
	normalize(values)
	return &Properties{
		Values: values, getenv: s.Getenv, interrupt: s.Interrupt, file: values, origins: origins,
		untrusted: found, session: s,
	}
}

// ResolveSecuritySettings returns the security protocol and the TLS and SASL settings as literal
// values that a broker can use. It reads the key stores, JAAS text, files and environment variables
// that the properties refer to. The result has no bootstrap address.
func (p *Properties) ResolveSecuritySettings() (clientauth.Settings, error) {
	plain := clientauth.Settings{clientauth.SettingSecurityProtocol: p.protocol()}
	withTLS, withSASL, err := plain.UsesTLSAndSASL()
	if err != nil {
		return nil, asUsage(err)
	}
	if withTLS {
		secure, err := p.resolveTLS()
		if err != nil {
			return nil, err
		}
		maps.Copy(plain, secure)
	}
	if withSASL {
		auth, err := p.resolveSASL()
		if err != nil {
			return nil, err
		}
		maps.Copy(plain, auth)
	}
	maps.DeleteFunc(plain, func(_, value string) bool { return value == "" })
	return plain, nil
}

func asUsage(err error) error {
	if err == nil {
		return nil
	}
	return exit.Usagef("%s", err)
}

// security returns the TLS settings, if any, and the SASL option.
func (p *Properties) security() (secure *tls.Config, _ []kgo.Opt, _ error) {
	withTLS, withSASL, err := clientauth.Settings(p.Values).UsesTLSAndSASL()
	if err != nil {
		return nil, nil, asUsage(err)
	}
	if withTLS {
		if secure, err = p.TLSConfig(); err != nil {
			return nil, nil, err
		}
	}
	if !withSASL {
		return secure, nil, nil
	}
	mechanism, err := p.sasl()
	return secure, []kgo.Opt{mechanism}, err
}

func (p *Properties) sasl() (kgo.Opt, error) {
	auth, err := p.resolveSASL()
	if err != nil {
		return nil, err
	}
	switch auth[clientauth.SettingSASLMechanism] {
	case clientauth.MechanismAWSIAM:
		m, err := p.iam(auth)
		return kgo.SASL(m), err
	case "OAUTHBEARER":
		m, err := p.oauthBearer(auth)
		return kgo.SASL(m), err
	}
	m, err := auth.SASL()
	return kgo.SASL(m), asUsage(err)
}

// resolveSASL collects the SASL settings and credentials from the sasl.* properties and from JAAS,
// and validates them.
func (p *Properties) resolveSASL() (clientauth.Settings, error) {
	mechanism := strings.ToUpper(p.Values[clientauth.SettingSASLMechanism])
	auth := clientauth.Settings{clientauth.SettingSecurityProtocol: p.protocol(), clientauth.SettingSASLMechanism: mechanism}
	if err := auth.CheckMechanism(); err != nil {
		return nil, asUsage(err)
	}
	user, err := p.secret("sasl.username")
	if err != nil {
		return nil, err
	}
	password, err := p.secret("sasl.password")
	if err != nil {
		return nil, err
	}
	line, err := p.literal("sasl.jaas.config")
	if err != nil {
		return nil, err
	}
	jaas, malformed := jaasModule(line)
	if malformed != nil && (user == "" || password == "" || mechanism == clientauth.MechanismAWSIAM) {
		return nil, malformed
	}
	if p.Values["sasl.jaas.config"] == "" && user == "" && p.needsJAASFile(mechanism) {
		if jaas, err = p.jaasFileModule(mechanism); err != nil {
			return nil, err
		}
	}
	switch mechanism {
	case "OAUTHBEARER":
		err = p.addOAuth(auth, jaas.Options)
	case clientauth.MechanismAWSIAM:
		auth[clientauth.SettingUsername], auth[clientauth.SettingPassword] = user, password
		err = p.addIAM(auth, jaas.Options)
	default:
		user, password = cmp.Or(user, jaas.Options["username"]), cmp.Or(password, jaas.Options["password"])
		if line != "" && (user == "" || password == "") {
			return nil, p.checkClasses(mechanism, jaas.Class,
				exit.Usagef("sasl.jaas.config requires both username=... and password=..."))
		}
		auth[clientauth.SettingUsername], auth[clientauth.SettingPassword] = user, password
		auth[clientauth.SettingDelegationTokenAuth] = cmp.Or(p.Values[clientauth.SettingDelegationTokenAuth], jaas.Options["tokenauth"])
	}
	if err != nil {
		return nil, err
	}
	_, err = auth.SASL()
	return auth, p.checkClasses(mechanism, jaas.Class, asUsage(err))
}

// needsJAASFile reports whether the credentials for a mechanism must be looked up in the JVM's JAAS
// file. That is unnecessary if the properties specify how to get an OAuth token.
func (p *Properties) needsJAASFile(mechanism string) bool {
	return mechanism != "OAUTHBEARER" || p.tokenReference()+p.Values[clientauth.SettingOAuthClientID] == ""
}

func (p *Properties) warnf(format string, args ...any) {
	if p.session != nil {
		p.session.WarnOnce(format, args...)
	}
}

// isReference reports whether a secret is given as @FILE or env:NAME.
func isReference(v string) bool { return strings.HasPrefix(v, "@") || strings.HasPrefix(v, "env:") }

// secret resolves @FILE and env:NAME, which keep passwords off the command line.
func (p *Properties) secret(name string) (string, error) {
	return p.resolveSecret(name, p.Values[name])
}

func (p *Properties) resolveSecret(name, v string) (string, error) {
	if file, ok := strings.CutPrefix(v, "@"); ok {
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) && p.file[name] == v && !strings.Contains(file, "/") {
			return p.literal(name) // in another client's file, a password may begin with @
		}
		b, err := p.readFile(name, file)
		if err != nil {
			return "", err
		}
		if b, err = textfile.DecodeText(b); err != nil {
			return "", exit.Usagef("%s: %s", name, err)
		}
		return strings.TrimRight(string(b), "\r\n"), nil
	}
	if env, ok := strings.CutPrefix(v, "env:"); ok {
		if err := p.checkSecret(name, ui.EnvVarOrigin(env)); err != nil {
			return "", err
		}
		if v = p.getenv(env); v == "" {
			return "", exit.Usagef("%s: the environment variable %s is empty or not set", name, env)
		}
		return v, nil
	}
	if name == clientauth.SettingUsername { // a literal user name is not a secret
		return v, nil
	}
	return p.literal(name)
}
