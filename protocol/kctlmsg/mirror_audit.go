package kctlmsg

import (
	"encoding/json"
	"maps"
	"net/url"
	"strings"
)

// RedactForAudit returns the body of a request as the audit log may show it. It keeps the names of
// a mirror's settings, but only those values that cannot be secrets, even if the user has misspelt
// a name.
func RedactForAudit(key int16, body []byte) []byte {
	if key != CreateMirrorKey && key != ChangeMirrorKey {
		return body
	}
	var q ChangeMirrorRequest    // it has all fields of CreateMirrorRequest
	_ = json.Unmarshal(body, &q) // what does not decode is left out
	q.Settings = RedactMirrorSettings(q.Settings)
	if key == CreateMirrorKey {
		q.Action = "create"
	}
	shown, _ := json.Marshal(q) // it has only plain fields
	return shown
}

// RedactMirrorSettings returns a mirror's settings as RedactForAudit shows them.
func RedactMirrorSettings(settings map[string]string) map[string]string {
	shown := maps.Clone(settings)
	for name, value := range shown {
		switch filter := strings.HasSuffix(name, ".include") || strings.HasSuffix(name, ".exclude"); {
		case name == "sasl.oauthbearer.token.endpoint.url":
			shown[name] = withoutSecrets(value)
		case !filter && name != "bootstrap.servers" && name != "security.protocol":
			shown[name] = HiddenName
		}
	}
	return shown
}

// withoutSecrets returns the scheme, host and path of a URL. Its other parts may hold a secret, and
// so may a path with an @, which is what a password with a slash turns into.
func withoutSecrets(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || strings.Contains(u.Path, "@") {
		return HiddenName
	}
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}
