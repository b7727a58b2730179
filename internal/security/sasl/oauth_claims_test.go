package sasl

import (
	"encoding/base64"
	"fmt"
	"testing"
	"time"
)

// A token that was issued for another purpose does not authenticate.
func TestOnlyAccessTokensAuthenticate(t *testing.T) {
	const hour = time.Hour
	for _, c := range []struct {
		typ, claims string
		maxLifetime time.Duration
		ok          bool
	}{
		{"JWT", ``, 0, true},
		{"at+jwt", `"typ":"Bearer",`, 0, true},
		{"acme+jwt", `"exp":4000000000,`, 0, true},
		{"logout+jwt", ``, 0, false},
		{"application/SecEvent+JWT", ``, 0, false},
		{"JWT", `"typ":"Refresh",`, 0, false},
		{"JWT", `"events":{"` + logoutEvent + `":{}},`, 0, false},
		{"JWT", `"iat":1000,`, hour, true},
		{"JWT", ``, hour, false},
		{"JWT", `"iat":1000,"exp":4601,`, hour, false},
		{"JWT", `"iat":1900,`, hour, false},
	} {
		encode := base64.RawURLEncoding.EncodeToString
		token := encode(fmt.Appendf(nil, `{"alg":"none","typ":%q}`, c.typ)) + "." +
			encode([]byte(`{"exp":2000,`+c.claims+`"sub":"ann"}`)) + "."
		now := func() time.Time { return time.Unix(1500, 0) }
		b := BearerValidator{Verify: UnsecuredTokenPayload, Now: now, SubjectClaim: "sub", MaxLifetime: c.maxLifetime}
		if step := b.Step(t.Context(), []byte("n,,\x01auth=Bearer "+token+"\x01\x01")); (step.Failure == nil) != c.ok {
			t.Errorf("%+v: %+v", c, step.Failure)
		}
	}
}
