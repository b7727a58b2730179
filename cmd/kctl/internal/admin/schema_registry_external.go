package admin

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/configprovider"
)

// The properties with which serializers connect to a schema registry. Each may start with
// registryPrefix.
const (
	registryPrefix = "schema.registry."
	registryURL    = "url"
	basicUserInfo  = "basic.auth.user.info"
	basicSource    = "basic.auth.credentials.source"
	bearerToken    = "bearer.auth.token"
	bearerSource   = "bearer.auth.credentials.source"
)

// bearerHeaders maps the properties that accompany a bearer token to their HTTP headers.
var bearerHeaders = map[string]string{
	"bearer.auth.logical.cluster": "Target-Sr-Cluster", "bearer.auth.identity.pool.id": "Confluent-Identity-Pool-Id",
}

func isTLSProperty(name string) bool {
	_, known := ClientProperties[name]
	return known && strings.Contains(name, "ssl.")
}

// registryProperty returns a property's name without the prefix, and whether a registry's client
// has that property.
func registryProperty(written string) (name string, known bool) {
	name = CanonicalPropertyName(strings.TrimPrefix(strings.ToLower(strings.TrimSpace(written)), registryPrefix))
	return name, isTLSProperty(name) || bearerHeaders[name] != "" ||
		slices.Contains([]string{registryURL, basicUserInfo, basicSource, bearerToken, bearerSource}, name)
}

// ExternalSchemaRegistry returns the address and credentials of an external schema registry. In
// order of increasing precedence, they come from a client file, from KEY=VALUE pairs and from a
// URL. Profiles are not used, so the credentials for the brokers never reach that registry.
func ExternalSchemaRegistry(s *ui.Session, file string, pairs []string, address string) (from schemaops.SourceRegistry, _ error) {
	values, err := readRegistryFile(s, file)
	if err != nil {
		return from, err
	}
	p := NewProperties(s, values, nil, "")
	p.file = maps.Clone(values)
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		name, known := registryProperty(key)
		if !ok || !known { // the text may be a password
			return from, exit.Usagef("-c: expected KEY=VALUE, where KEY is %s, %s or an ssl.* property",
				basicUserInfo, bearerToken)
		}
		if (name == basicUserInfo || ops.LooksSecret(name)) && !isReference(value) {
			s.Warn("a password on the command line is visible to other users of this machine; use %s=@FILE or "+
				"%[1]s=env:NAME", name)
		}
		values[name] = value
	}
	return p.registryAt(strings.ReplaceAll(cmp.Or(address, values[registryURL]), ", ", ","))
}

// registryAt returns the source for a list of URLs. It reads each file only once, since the file
// may be a pipe.
func (p *Properties) registryAt(list string) (from schemaops.SourceRegistry, _ error) {
	p.Values[clientauth.SettingSecurityProtocol] = "SSL"
	basic, basicErr := p.secret(basicUserInfo)
	token, tokenErr := p.secret(bearerToken)
	secure, tlsErr := p.TLSConfig()
	err := cmp.Or(basicErr, tokenErr, CheckEmptyProperties(p.Values), tlsErr)
	if err != nil {
		return from, err
	}
	for at := &from; ; at = at.Next {
		first, rest, more := strings.Cut(list, ",http") // a password may have a comma
		if at.URL, err = parseRegistryURL(first); err != nil {
			return from, err
		}
		if at.URL.Scheme == "http" && slices.ContainsFunc(slices.Collect(maps.Keys(p.Values)), isTLSProperty) {
			return from, exit.Usagef("the ssl.* properties require an https:// URL")
		}
		at.AuthHeader, err = p.registryAuthHeader(basic, token, at.URL.User)
		at.URL.User, at.TLS = nil, secure
		if err != nil || !more {
			return from, err
		}
		list, at.Next = "http"+rest, new(schemaops.SourceRegistry)
	}
}

// readRegistryFile returns the registry's properties from a client file. If the file also specifies
// brokers, the ssl.* properties without the prefix apply to the brokers, and are ignored.
func readRegistryFile(s *ui.Session, file string) (map[string]string, error) {
	values := map[string]string{}
	if file == "" {
		return values, nil
	}
	text, err := s.ReadText(file)
	if err != nil {
		return nil, err
	}
	lines, err := ParseClientConfig(string(text))
	if err != nil {
		return nil, ui.InputError(file, err)
	}
	all := map[string]string{}
	for _, l := range append(DefaultConfigProviders(lines), lines...) {
		all[CanonicalPropertyName(l.Name)] = strings.TrimRight(l.Value, " \t")
	}
	resolver := configprovider.Resolver{Settings: all, Getenv: s.Getenv, ReadFile: s.ReadText}
	for _, written := range slices.Sorted(maps.Keys(all)) {
		name, known := registryProperty(written)
		_, overridden := all[registryPrefix+written]
		if !known || overridden || isTLSProperty(written) && all[clientauth.SettingBootstrapServers] != "" {
			continue
		}
		result, err := resolver.Resolve(all[written])
		switch {
		case err != nil:
			return nil, ui.InputError(file, fmt.Errorf("%s: %w", written, err))
		case len(result.Secrets) > 0 && strings.TrimSpace(result.Value) == "":
			return nil, exit.Usagef("%s: %s: the config provider reference resolves to an empty string", file, written)
		case holdsMisplacedSecret(name, result.Value):
			return nil, exit.Usagef("%s: %s appears to contain a secret from another property", file, written)
		}
		values[name] = result.Value
	}
	return values, nil
}

// parseRegistryURL parses and validates a registry URL. Errors never quote the URL, since it may
// contain a password.
func parseRegistryURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	switch {
	case text == "":
		return nil, exit.Usagef("the source registry URL is required; use --from URL, or set schema.registry.url in " +
			"a properties file")
	case err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" ||
		strings.ContainsAny(text, "?#") || strings.Contains(u.Path, "@"):
		return nil, exit.Usagef("the source registry address must be a URL such as https://registry1:8081")
	case strings.Contains(u.Path, "/contexts/"):
		return nil, exit.Usagef("specify the source registry URL without /contexts/NAME; all contexts are copied")
	}
	return u, nil
}

func (p *Properties) registryAuthHeader(basic, token string, inURL *url.Userinfo) (http.Header, error) {
	if inURL != nil {
		password, _ := inURL.Password()
		basic = inURL.Username() + ":" + password
	}
	auth := http.Header{}
	switch source := cmp.Or(p.Values[bearerSource], p.Values[basicSource], "URL"); {
	case basic != "" && token != "":
		return nil, exit.Usagef("specify either a password or a token for the source registry, not both")
	case token != "":
		auth.Set("Authorization", "Bearer "+token)
		for name, header := range bearerHeaders {
			if value := p.Values[name]; value != "" {
				auth.Set(header, value)
			}
		}
	case strings.Contains(basic, ":"):
		auth.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(basic)))
	case basic != "":
		return nil, exit.Usagef("%s: expected USER:PASSWORD", basicUserInfo)
	case source != "URL":
		return nil, exit.Usagef("the credentials source %.24s does not provide any credentials; set %s or %s",
			source, basicUserInfo, bearerToken)
	}
	return auth, nil
}
