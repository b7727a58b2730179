// Package clientauth builds a Kafka client's TLS and SASL options from Settings, and encrypts the
// secrets among them for storage (EncryptSecrets and DecryptSecrets). Both kctl and the brokers'
// mirrors use it.
//
// A broker receives these settings in a request, so none of them refers to a file or an environment
// variable. kctl reads key stores, JAAS files and config providers, and passes on their content.
package clientauth

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/karstlog/karst/internal/util/deadpeer"
)

// Settings are client properties by name. Those that are not about the connection are ignored.
type Settings map[string]string

// The names of the settings.
const (
	SettingBootstrapServers = "bootstrap.servers"
	SettingSecurityProtocol = "security.protocol"

	SettingSASLMechanism       = "sasl.mechanism"
	SettingUsername            = "sasl.username"
	SettingPassword            = "sasl.password"
	SettingDelegationTokenAuth = "sasl.tokenauth" // true: the user and password are a delegation token

	SettingAWSProfile = "sasl.aws.profile" // in the shared AWS files; only for kctl's own connections

	SettingOAuthToken        = OAuthPrefix + "token"
	SettingTokenEndpoint     = OAuthPrefix + "token.endpoint.url"
	SettingOAuthClientID     = OAuthPrefix + "client.id"
	SettingOAuthClientSecret = OAuthPrefix + "client.secret"
	SettingOAuthScope        = OAuthPrefix + "scope"

	SettingTrustedCAs       = "ssl.truststore.certificates"    // PEM; without it, the system's CAs
	SettingCertificateChain = "ssl.keystore.certificate.chain" // PEM, the leaf first
	SettingPrivateKey       = "ssl.keystore.key"               // PEM, not encrypted
	SettingHostnameCheck    = "ssl.endpoint.identification.algorithm"
	SettingCertVerification = "enable.ssl.certificate.verification"
	SettingTLSServerName    = "ssl.server.name"
	HostnameCheckNone       = "none"              // a value of SettingHostnameCheck
	OAuthPrefix             = "sasl.oauthbearer." // also prefixes the TLS settings for the token endpoint
	OAuthExtensionPrefix    = OAuthPrefix + "extension."
	OAuthClaimPrefix        = OAuthPrefix + "unsecured.claim."
)

const dialTimeout = 10 * time.Second

// IsConnectionSetting reports whether a name is about the connection, even if it is not a valid
// one.
func IsConnectionSetting(name string) bool {
	return name == SettingBootstrapServers || name == SettingSecurityProtocol || name == SettingCertVerification ||
		strings.HasPrefix(name, "sasl.") || strings.HasPrefix(name, "ssl.")
}

// IsSecret reports whether a setting's value is stored encrypted and never displayed.
func IsSecret(name string) bool {
	return slices.Contains([]string{
		SettingPassword, SettingOAuthToken, SettingOAuthClientSecret, SettingPrivateKey, OAuthPrefix + SettingPrivateKey,
	}, name)
}

func isKnown(name string) bool {
	return slices.Contains([]string{
		SettingBootstrapServers, SettingSecurityProtocol, SettingSASLMechanism, SettingUsername, SettingPassword,
		SettingDelegationTokenAuth, SettingAWSProfile,
		SettingOAuthToken, SettingTokenEndpoint, SettingOAuthClientID, SettingOAuthClientSecret, SettingOAuthScope,
	}, name) ||
		slices.Contains([]string{
			SettingTrustedCAs, SettingCertificateChain, SettingPrivateKey, SettingHostnameCheck,
			SettingCertVerification, SettingTLSServerName,
		},
			strings.TrimPrefix(name, OAuthPrefix)) ||
		strings.HasPrefix(name, OAuthExtensionPrefix) || strings.HasPrefix(name, OAuthClaimPrefix)
}

// SecurityProtocol is the protocol in upper case, with its default.
func (s Settings) SecurityProtocol() string {
	return strings.ToUpper(cmp.Or(s[SettingSecurityProtocol], "PLAINTEXT"))
}

// UsesTLSAndSASL reports whether the security protocol uses TLS, and whether it uses SASL.
func (s Settings) UsesTLSAndSASL() (withTLS, withSASL bool, err error) {
	p := s.SecurityProtocol()
	if !slices.Contains([]string{"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}, p) {
		return false, false, fmt.Errorf("security.protocol=%s: expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL", p)
	}
	return strings.HasSuffix(p, "SSL"), strings.HasPrefix(p, "SASL_"), nil
}

// SplitBootstrapServers splits a list of addresses. It accepts PLAINTEXT://host:port, as a broker
// prints it.
func SplitBootstrapServers(list string) []string {
	var seeds []string
	for seed := range strings.SplitSeq(list, ",") {
		if _, rest, ok := strings.Cut(seed, "://"); ok {
			seed = rest
		}
		if seed = strings.TrimSpace(seed); seed != "" {
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

// Options returns the seeds, TLS and SASL for franz-go. It does no I/O. Errors quote no secret.
func (s Settings) Options() ([]kgo.Opt, error) {
	return s.options(s.SASL, &net.Dialer{Timeout: dialTimeout})
}

// OptionsInsideBroker is Options for a client inside a broker. Such a client follows no redirect of
// a token endpoint. A redirect could lead to a service that only the broker can reach, whose token
// the client would then pass to the server in bootstrap.servers. The client also detects a dead
// peer within seconds, whereas the timeouts of its requests would add up to a minute. It uses the
// broker's own AWS credentials only for awsHosts.
func (s Settings) OptionsInsideBroker(awsHosts HostPatterns) ([]kgo.Opt, error) {
	if s[SettingAWSProfile] != "" {
		return nil, errors.New(SettingAWSProfile + ": AWS profiles are stored in files, and brokers do not read files on " +
			"behalf of users; pass the JAAS option awsProfileName to kctl, which sends the profile's access key instead")
	}
	if err := s.CheckAWSHostAllowed(awsHosts, SplitBootstrapServers(s[SettingBootstrapServers])...); err != nil {
		return nil, err
	}
	dialer := &net.Dialer{Timeout: dialTimeout}
	deadpeer.ConfigureDialer(dialer)
	return s.options(func() (sasl.Mechanism, error) {
		m, err := s.mechanism(rejectRedirect)
		return awsHostGuard{m, s, awsHosts}, err
	}, dialer)
}

func (s Settings) options(mechanism func() (sasl.Mechanism, error), dialer *net.Dialer) ([]kgo.Opt, error) {
	if err := s.checkNames(); err != nil {
		return nil, err
	}
	seeds := SplitBootstrapServers(s[SettingBootstrapServers])
	if len(seeds) == 0 { // franz-go would default to localhost
		return nil, errors.New("bootstrap.servers lists no brokers")
	}
	withTLS, withSASL, err := s.UsesTLSAndSASL()
	if err != nil {
		return nil, err
	}
	connect := dialer.DialContext
	if withTLS {
		c, err := s.TLS()
		if err != nil {
			return nil, err
		}
		connect = func(ctx context.Context, network, addr string) (net.Conn, error) {
			secure := tls.Dialer{NetDialer: dialer, Config: TLSConfigForBroker(c, addr)}
			return secure.DialContext(ctx, network, addr)
		}
	}
	opts := []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.Dialer(s.RetryOnRateLimit(connect, func() {}))}
	if withSASL {
		m, err := mechanism()
		if err != nil {
			return nil, err
		}
		opts = append(opts, kgo.SASL(m))
	}
	return opts, nil
}

// checkNames rejects unknown setting names instead of ignoring them, because an unknown name may
// hold a secret that would be stored unencrypted.
func (s Settings) checkNames() error {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if IsConnectionSetting(name) && !isKnown(name) {
			return fmt.Errorf("%.80s cannot be sent to a broker as a connection setting, because brokers do not read "+
				"files or JAAS configuration on behalf of users; pass the setting to kctl, which reads the file or "+
				"JAAS configuration and sends the values", name)
		}
	}
	if s[SettingTokenEndpoint] == "" {
		return nil
	}
	if u, err := url.Parse(s[SettingTokenEndpoint]); err != nil || u.User != nil || u.Scheme != "https" && u.Scheme != "http" {
		return errors.New(SettingTokenEndpoint + " must be an http or https URL without a user or password")
	}
	return nil
}

// Redacted returns a copy that may be shown.
func (s Settings) Redacted() Settings {
	shown := maps.Clone(s)
	for _, name := range s.secrets() {
		shown[name] = "(hidden)"
	}
	return shown
}

func (s Settings) secrets() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool { return !IsSecret(name) })
}

// withPrefixStripped returns the settings that start with prefix, by their remaining names.
func (s Settings) withPrefixStripped(prefix string) Settings {
	found := Settings{}
	for name, value := range s {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found[rest] = value
		}
	}
	return found
}
