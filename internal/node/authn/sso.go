package authn

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/sasl"
	"github.com/karstlog/karst/internal/security/sso"
)

// singleSignOn authenticates browsers with OpenID Connect, at the OAuth issuer of one listener.
type singleSignOn struct {
	*sso.Provider
	clientID string
	bearer   *sasl.BearerValidator
}

// listenersWithIssuer returns the listeners from which single sign-on can take its OAuth issuer.
// The HTTP port's own settings take precedence.
func listenersWithIssuer(b *config.Broker) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(b.Security)) {
		s := b.Security[name].SASL
		signed := func(m config.Mechanism) bool { return m.Name == "OAUTHBEARER" && !allowsUnsignedTokens(m, s.OAuth) }
		if s == nil || !slices.ContainsFunc(s.Mechanisms, signed) {
			continue
		}
		if name == config.HTTPListener {
			return []string{name}
		}
		names = append(names, name)
	}
	return names
}

func checkSingleSignOn(b *config.Broker) []error {
	if b.SingleSignOn == nil {
		return nil
	}
	const option = "karst.console.oidc.client.id"
	p, names := &settingErrors{listener: config.HTTPListener}, listenersWithIssuer(b)
	if len(names) == 0 {
		p.add(option, "single sign-on requires signed tokens; set listener.name.http.%s", keySetOption)
		return p.errs
	}
	first := b.Security[names[0]].SASL.OAuth
	for _, name := range names[1:] {
		if o := b.Security[name].SASL.OAuth; o.Issuer != first.Issuer || o.SubjectClaim != first.SubjectClaim {
			p.add(option, "listeners %s and %s have different issuers or principal claims; choose the issuer for "+
				"single sign-on by setting listener.name.http.%s and the matching sasl.oauthbearer.expected.issuer",
				names[0], name, keySetOption)
		}
	}
	if err := sso.CheckURL(first.Issuer); err != nil {
		p.add("sasl.oauthbearer.expected.issuer", "single sign-on requires the identity provider's URL: %v", err)
	}
	if address := b.SingleSignOn.RedirectURL; address != "" {
		if err := sso.CheckURL(address); err != nil {
			p.add("karst.console.oidc.redirect.url", "%v", err)
		}
	}
	return p.errs
}

// openSingleSignOn sets up single sign-on. It reads only settings that cannot change at run time.
func (ls *Listeners) openSingleSignOn(static *config.Broker) error {
	c := static.SingleSignOn
	if err := errors.Join(checkSingleSignOn(static)...); c == nil || err != nil {
		return err
	}
	for _, name := range listenersWithIssuer(static) {
		l := ls.byName[name]
		if bearer := l.current.Load().bearer; bearer != nil {
			ls.sso = &singleSignOn{clientID: c.ClientID, bearer: bearer, Provider: sso.New(sso.Options{
				Issuer: bearer.Issuer, ClientID: c.ClientID, ClientSecret: c.ClientSecret, Scopes: c.Scopes,
				Client: l.keys.HTTPClient(),
			})}
			return nil
		}
	}
	ls.o.Logger.Warn("single sign-on is unavailable", "err", errNoSingleSignOn)
	return nil
}

var errNoSingleSignOn = errors.New("OAUTHBEARER was disabled by a dynamic configuration change")

// StartSignOn returns the URL of the identity provider's login page.
func (ls *Listeners) StartSignOn(ctx context.Context, a sso.LoginAttempt) (string, error) {
	if ls.sso == nil {
		return "", errNoSingleSignOn
	}
	address, err := ls.sso.LoginURL(ctx, a)
	return address, sasl.AddTrustStoreHint(err)
}

// FinishSignOn returns the user who has authenticated at the identity provider.
func (ls *Listeners) FinishSignOn(ctx context.Context, a sso.LoginAttempt, code string) (sasl.Identity, error) {
	if ls.sso == nil {
		return sasl.Identity{}, errNoSingleSignOn
	}
	tokens, err := ls.sso.ExchangeCode(ctx, a, code)
	if err != nil {
		return sasl.Identity{}, err
	}
	return ls.sso.bearer.ValidateIDToken(ctx, sasl.OIDCResult{
		IDToken: tokens.ID, ClientID: ls.sso.clientID, Nonce: a.Nonce,
		UserInfo: func() ([]byte, error) { return ls.sso.UserInfo(ctx, tokens) },
	})
}
