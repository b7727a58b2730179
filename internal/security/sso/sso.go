// Package sso implements the client side of OpenID Connect's authorization code flow, with PKCE,
// for the console's single sign-on.
//
// It discovers the provider's endpoints, sends the browser there, and exchanges the code for
// tokens. Package sasl verifies the ID token with the keys of OAUTHBEARER, so a user has the same
// principal in the console and on a listener. Nothing is fetched before the first login, so a
// provider that is down cannot delay a broker's startup.
package sso

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/oauth2"

	"github.com/karstlog/karst/internal/util/tasks"
)

const (
	maxResponseBytes  = 1 << 20
	discoveryLifetime = time.Hour
	maxCalls          = 4 // concurrent calls to the provider; unauthenticated clients can cause them
)

// Options describes the provider, and the console as its client.
type Options struct {
	Issuer                 string
	ClientID, ClientSecret string // without a secret the client is public
	Scopes                 []string
	Client                 *http.Client
}

// LoginAttempt holds the secrets of one login. The caller binds them to one browser.
type LoginAttempt struct {
	State, Nonce, Verifier string
	RedirectURL            string
}

// Provider talks to one OpenID provider.
type Provider struct {
	o          Options
	calls      tasks.Semaphore
	discovered atomic.Pointer[endpoints]
}

// endpoints is the part of the discovery document that the flow needs.
type endpoints struct {
	Issuer        string   `json:"issuer"`
	Authorization string   `json:"authorization_endpoint"`
	Token         string   `json:"token_endpoint"`
	UserInfo      string   `json:"userinfo_endpoint"`
	Methods       []string `json:"token_endpoint_auth_methods_supported"`

	fetched time.Time
}

// New returns a Provider. It does not contact the provider yet.
func New(o Options) *Provider { return &Provider{o: o, calls: make(tasks.Semaphore, maxCalls)} }

// CheckURL returns an error unless secrets may be sent to an address.
func CheckURL(address string) error {
	if u, err := url.Parse(address); err == nil && u.Host != "" && u.User == nil {
		ip, _ := netip.ParseAddr(u.Hostname()) // a name gives the zero value
		if u.Scheme == "https" || u.Scheme == "http" && (ip.IsLoopback() || u.Hostname() == "localhost") {
			return nil
		}
	}
	return fmt.Errorf("%.200q is not of the form https://HOST/PATH", address)
}

// LoginURL returns the provider's page to which the browser goes.
func (p *Provider) LoginURL(ctx context.Context, a LoginAttempt) (string, error) {
	c, err := p.config(ctx, a)
	if err != nil {
		return "", err
	}
	return c.AuthCodeURL(a.State, oauth2.S256ChallengeOption(a.Verifier), oauth2.SetAuthURLParam("nonce", a.Nonce)), nil
}

// Tokens is what the provider gives for a code. The access token serves only for UserInfo.
type Tokens struct{ ID, Access string }

// ExchangeCode exchanges the authorization code from the browser for tokens. The caller verifies
// the ID token.
func (p *Provider) ExchangeCode(ctx context.Context, a LoginAttempt, code string) (Tokens, error) {
	c, err := p.config(ctx, a)
	if err != nil {
		return Tokens{}, err
	}
	var issued *oauth2.Token
	err = p.call(ctx, func() (err error) {
		issued, err = c.Exchange(context.WithValue(ctx, oauth2.HTTPClient, p.o.Client),
			code, oauth2.VerifierOption(a.Verifier))
		return err
	})
	if rejection, ok := errors.AsType[*oauth2.RetrieveError](err); ok { // its text would quote the whole body
		return Tokens{}, fmt.Errorf("the identity provider rejected the authorization code: %s %.100s",
			rejection.Response.Status, rejection.ErrorCode)
	} else if err != nil {
		return Tokens{}, fmt.Errorf("cannot request a token from the identity provider: %w", err)
	}
	token, _ := issued.Extra("id_token").(string)
	if token == "" {
		return Tokens{}, errors.New("the identity provider returned no ID token")
	}
	return Tokens{ID: token, Access: issued.AccessToken}, nil
}

// UserInfo returns the provider's claims about the user whose tokens ExchangeCode has returned. The
// caller checks that they are about the subject of the ID token.
func (p *Provider) UserInfo(ctx context.Context, t Tokens) ([]byte, error) {
	address := p.discovered.Load().UserInfo
	if address == "" {
		return nil, errors.New("the identity provider has no UserInfo endpoint")
	}
	if err := CheckURL(address); err != nil {
		return nil, err
	}
	return p.get(ctx, address, http.Header{"Authorization": {"Bearer " + t.Access}})
}

func (p *Provider) config(ctx context.Context, a LoginAttempt) (*oauth2.Config, error) {
	if e := p.discovered.Load(); e == nil || time.Since(e.fetched) > discoveryLifetime {
		if err := p.discover(ctx); err != nil {
			return nil, fmt.Errorf("cannot read the OpenID configuration of %s: %w", p.o.Issuer, err)
		}
	}
	e, style := p.discovered.Load(), oauth2.AuthStyleInHeader
	if p.o.ClientSecret == "" || len(e.Methods) > 0 && !slices.Contains(e.Methods, "client_secret_basic") {
		style = oauth2.AuthStyleInParams
	}
	scopes := p.o.Scopes
	if !slices.Contains(scopes, "openid") {
		scopes = append([]string{"openid"}, scopes...)
	}
	return &oauth2.Config{
		ClientID: p.o.ClientID, ClientSecret: p.o.ClientSecret, Scopes: scopes, RedirectURL: a.RedirectURL,
		Endpoint: oauth2.Endpoint{AuthURL: e.Authorization, TokenURL: e.Token, AuthStyle: style},
	}, nil
}

func (p *Provider) call(ctx context.Context, do func() error) error {
	if err := p.calls.Acquire(ctx); err != nil {
		return err
	}
	defer p.calls.Release()
	return do()
}

func (p *Provider) get(ctx context.Context, address string, header http.Header) (body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	req.Header = header
	err = p.call(ctx, func() error {
		resp, err := p.o.Client.Do(req)
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }() // the body was only read
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("the identity provider returned HTTP status %s", resp.Status)
		}
		body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
		return err
	})
	return body, err
}

func (p *Provider) discover(ctx context.Context) error {
	body, err := p.get(ctx, strings.TrimSuffix(p.o.Issuer, "/")+"/.well-known/openid-configuration", http.Header{})
	if err != nil {
		return err
	}
	e := &endpoints{fetched: time.Now()}
	if err := json.Unmarshal(body, e); err != nil {
		return err
	}
	if e.Issuer != p.o.Issuer {
		return fmt.Errorf("the identity provider's OpenID configuration specifies a different issuer, %.200q", e.Issuer)
	}
	if err := errors.Join(CheckURL(e.Authorization), CheckURL(e.Token)); err != nil {
		return err
	}
	p.discovered.Store(e)
	return nil
}
