package authn

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/sasl"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/protocol"
)

const (
	unsecuredHandler = "OAuthBearerUnsecuredValidatorCallbackHandler"
	signedHandler    = "OAuthBearerValidatorCallbackHandler"
	keySetOption     = "sasl.oauthbearer.jwks.endpoint.url"
)

// loginModules names Kafka's JAAS module for each mechanism.
var loginModules = map[string]string{
	"PLAIN": "PlainLoginModule", "SCRAM-SHA-256": "ScramLoginModule", "SCRAM-SHA-512": "ScramLoginModule",
	"OAUTHBEARER": "OAuthBearerLoginModule",
}

func (p *settingErrors) checkSASL(s *config.SASL) {
	const option, choices = "sasl.enabled.mechanisms", "SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER"
	if len(s.Mechanisms) == 0 {
		p.add(option, "specify at least one of %s", choices)
	}
	if s.MaxReceiveBytes <= 0 {
		p.add("sasl.server.max.receive.size", "must be positive")
	}
	for _, m := range s.Mechanisms {
		switch {
		case m.Name == "GSSAPI":
			p.add(option, "GSSAPI (Kerberos) is not supported; use SCRAM-SHA-512 for passwords or OAUTHBEARER for single sign-on")
			continue
		case loginModules[m.Name] == "":
			p.add(option, "%s is not supported; use %s", m.Name, choices)
		case m.Name == "OAUTHBEARER" && !allowsUnsignedTokens(m, s.OAuth):
			p.checkSignedTokens(s.OAuth)
		}
		p.checkClass("sasl.server.callback.handler.class", m.Handler,
			unsecuredHandler, signedHandler, "PlainServerCallbackHandler", "ScramServerCallbackHandler")
		if _, err := jaasOptions(m, nil); err != nil {
			p.add(m.JAASOption, "%v", err)
		}
	}
}

// allowsUnsignedTokens reports whether OAUTHBEARER tokens without a signature are accepted. The
// broker-wide setting never allows them on a listener that is set up for signed tokens.
func allowsUnsignedTokens(m config.Mechanism, o config.OAuth) bool {
	return kafkaClass(m.Handler) == unsecuredHandler || o.Unsecured && o.KeySetURL == "" && m.Handler == ""
}

func (p *settingErrors) checkSignedTokens(o config.OAuth) {
	if _, err := keySetOptions(o); err != nil {
		p.add(keySetOption, "%v", err)
	}
	if o.KeySetURL != "" && o.Issuer == "" && !o.AnyIssuer {
		p.add("sasl.oauthbearer.expected.issuer", "must be set to the iss claim of your tokens")
	}
	if o.KeySetURL != "" && len(o.Audiences) == 0 && !o.AnyAudience {
		p.add("sasl.oauthbearer.expected.audience", "must be set to the aud claim of your tokens")
	}
}

func keySetOptions(o config.OAuth) (sasl.KeySetOptions, error) {
	k := sasl.KeySetOptions{Refresh: o.Refresh, Backoff: o.Backoff, MaxBackoff: o.MaxBackoff}
	switch u, err := url.Parse(o.KeySetURL); {
	case o.KeySetURL == "":
		return k, errors.New("OAUTHBEARER requires the issuer's key set (JWKS); to test with unsigned tokens, set " +
			"karst.sasl.oauthbearer.unsecured=true")
	case err == nil && u.Scheme == "file" && u.Host == "" && u.Path+u.Opaque != "":
		k.File = u.Path + u.Opaque
	case err != nil || u.Scheme != "https" || u.User != nil:
		return k, errors.New("expected https://HOST/PATH or file:///PATH")
	case !slices.Contains(o.AllowedURLs, o.KeySetURL):
		return k, errors.New("the URL is not on the allow-list; set karst.sasl.oauthbearer.allowed.urls=" + o.KeySetURL)
	default:
		k.URL = o.KeySetURL
	}
	return k, nil
}

// jaasOptions returns the options of the mechanism's module, from its setting or else from the modules of a file.
func jaasOptions(m config.Mechanism, modules []sasl.JAASModule) (map[string]string, error) {
	if m.JAAS != "" {
		module, err := sasl.ParseJAAS(m.JAAS)
		if err != nil {
			return nil, err
		}
		modules = []sasl.JAASModule{module}
	}
	options := map[string]string{}
	for _, module := range slices.Backward(modules) { // the first module wins
		switch class := kafkaClass(module.Class); {
		case class == loginModules[m.Name]:
			maps.Copy(options, module.Options)
		case !slices.Contains(slices.Collect(maps.Values(loginModules)), class):
			return nil, fmt.Errorf("the Java class %s is not supported; use Kafka's %s", module.Class, loginModules[m.Name])
		}
	}
	return options, nil
}

func readJAASFile(readFile func(string) ([]byte, error), path, listener string) ([]sasl.JAASModule, error) {
	if path == "" {
		return nil, nil
	}
	text, err := readFile(sasl.JAASPath(path))
	if err != nil {
		return nil, err
	}
	sections, err := sasl.ParseJAASFile(string(text))
	if own, ok := sections[strings.ToLower(listener)+".KafkaServer"]; ok {
		return own, nil
	}
	return sections["KafkaServer"], err
}

// needsJAASFile reports whether a mechanism cannot work as configured without the JAAS file. SCRAM
// takes nothing from the file. OAUTHBEARER takes options that restrict the accepted tokens.
func (ls *Listeners) needsJAASFile(m config.Mechanism) bool {
	return m.JAAS == "" && (m.Name == "OAUTHBEARER" || m.Name == "PLAIN" && !ls.hasFirstUsers)
}

func (ls *Listeners) configureSASL(l *listener, s *listenerSecurity) error {
	settings := s.settings.SASL
	modules, err := readJAASFile(os.ReadFile, settings.JAASFile, l.name)
	switch {
	case errors.Is(err, os.ErrNotExist) && !slices.ContainsFunc(settings.Mechanisms, ls.needsJAASFile):
		ls.o.Logger.Warn("the JAAS file does not exist; the listener authenticates users without it",
			"listener", l.name, "file", settings.JAASFile)
	case err != nil:
		return fmt.Errorf("JAAS file %s: %w", settings.JAASFile, err)
	case settings.JAASFile != "" && len(modules) == 0:
		ls.o.Logger.Warn("the JAAS file has no KafkaServer section", "listener", l.name, "file", settings.JAASFile)
	}
	s.SASL, s.MaxPreauthBytes, s.FailureDelay = map[string]protocol.SASLMechanism{}, settings.MaxReceiveBytes, settings.FailureDelay
	for _, m := range settings.Mechanisms {
		options, err := jaasOptions(m, modules)
		if err != nil {
			return fmt.Errorf("JAAS file %s: %w", settings.JAASFile, err)
		}
		mechanism := protocol.SASLMechanism{MaxLifetime: m.MaxReauth}
		switch hash, isSCRAM := scram.ParseMechanism(m.Name); {
		case isSCRAM:
			mechanism.Start = func() protocol.SASLExchange { return ls.accounts.StartSCRAM(hash) }
		case m.Name == "PLAIN":
			s.users = plainUsers(options)
			mechanism.Start = func() protocol.SASLExchange { return ls.accounts.StartPlain(s.users) }
		default:
			bearer, err := ls.newBearer(l, m, settings.OAuth, options)
			if err != nil {
				return err
			}
			mechanism.Start = func() protocol.SASLExchange { return bearer.Step }
			if !allowsUnsignedTokens(m, settings.OAuth) {
				s.bearer = bearer
			}
		}
		s.SASL[m.Name] = mechanism
	}
	return nil
}

func plainUsers(options map[string]string) map[string]string {
	users := map[string]string{}
	for name, password := range options {
		if user, ok := strings.CutPrefix(name, "user_"); ok {
			users[user] = password
		}
	}
	return users
}

func (ls *Listeners) newBearer(l *listener, m config.Mechanism, o config.OAuth, jaas map[string]string) (*sasl.BearerValidator, error) {
	if allowsUnsignedTokens(m, o) {
		ls.o.Logger.Warn("listener accepts unsigned OAUTHBEARER tokens, so anyone can authenticate as any user",
			"listener", l.name)
		skew, err := strconv.ParseUint(cmp.Or(jaas["unsecuredValidatorAllowableClockSkewMs"], "0"), 10, 31)
		if err != nil {
			return nil, fmt.Errorf("unsecuredValidatorAllowableClockSkewMs: %w", err)
		}
		return &sasl.BearerValidator{
			Verify: sasl.UnsecuredTokenPayload, Now: time.Now, ClockSkew: time.Duration(skew) * time.Millisecond,
			SubjectClaim: cmp.Or(jaas["unsecuredValidatorPrincipalClaimName"], "sub"),
			ScopeClaim:   cmp.Or(jaas["unsecuredValidatorScopeClaimName"], "scope"),
			Scopes:       strings.Fields(jaas["unsecuredValidatorRequiredScope"]),
			GroupsClaim:  o.GroupsClaim,
		}, nil
	}
	if l.keys == nil { // the key set's settings cannot change at run time
		keys, err := ls.openKeySet(l.name, o, jaas)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", keySetOption, err)
		}
		l.keys = keys
		ls.refreshes.Go(func() { keys.Run(ls.ctx) })
	}
	return &sasl.BearerValidator{
		Verify: l.keys.Verify, Now: time.Now, ClockSkew: o.ClockSkew, SubjectClaim: o.SubjectClaim,
		Issuer: o.Issuer, Audiences: o.Audiences, MaxLifetime: o.MaxLifetime,
		GroupsClaim: o.GroupsClaim, UnverifiedAddress: o.UnverifiedAddress, CheckName: ls.nameCheck(o),
	}, nil
}

// openKeySet opens the OAuth issuer's key set. It takes the trust store for the issuer's server
// from the JAAS options, as Kafka does, or else from Karst's own setting.
func (ls *Listeners) openKeySet(listener string, o config.OAuth, jaas map[string]string) (*sasl.KeySet, error) {
	k, err := keySetOptions(o)
	if err != nil {
		return nil, err
	}
	trust := certs.Config{
		TrustStore: jaas["ssl.truststore.location"], TrustStorePassword: jaas["ssl.truststore.password"],
		TrustPEM: jaas["ssl.truststore.certificates"],
	}
	if trust.TrustStore == "" && trust.TrustPEM == "" {
		trust.TrustStore = o.TrustStore
	}
	if k.Roots, err = trust.LoadTrust(); err != nil {
		return nil, fmt.Errorf("cannot load the token issuer's trust store: %w", err)
	}
	k.Failures, k.Listener = ls.o.Failures, listener
	return sasl.OpenKeySet(ls.ctx, k, ls.o.Logger)
}
