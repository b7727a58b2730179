package sasl

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func unsignedToken(claims string) string {
	encode := base64.RawURLEncoding.EncodeToString
	return encode([]byte(`{"alg":"none"}`)) + "." +
		encode([]byte(`{"exp":2000,"iat":1000,"aud":"console","nonce":"n","sub":"42",`+claims+`}`)) + "."
}

func testBearer(groupsClaim string) *BearerValidator {
	now := func() time.Time { return time.Unix(1500, 0) }
	return &BearerValidator{Verify: UnsecuredTokenPayload, Now: now, SubjectClaim: "name", GroupsClaim: groupsClaim}
}

func outcome(who Identity, err error) string {
	if err != nil {
		return "refused: " + err.Error()
	}
	return fmt.Sprintf("%s %q", who.Principal, who.Groups)
}

func TestIdentityFromTokenClaims(t *testing.T) {
	const ann, address = `"name":"ann",`, `"name":"a@x",`
	for _, c := range []struct{ groupsClaim, claims, want string }{
		{"", ann + `"groups":["a"]`, `User:ann []`},
		{"groups", ann + `"groups":["b","a","b",""]`, `User:ann ["Group:a" "Group:b"]`},
		{"groups", ann + `"groups":"CN=a b,O=c"`, `User:ann ["Group:CN=a b,O=c"]`},
		{"groups", ann + `"groups":[]`, `User:ann []`},
		{"access.roles", ann + `"access":{"roles":["a"]}`, `User:ann ["Group:a"]`},
		{"https://x.example/groups", ann + `"https://x.example/groups":["a"]`, `User:ann ["Group:a"]`},
		{"groups", ann + `"_claim_names":{"groups":"src1"}`, "no groups claim"},
		{"groups", ann + `"groups":null`, "no groups claim"},
		{"groups", ann + `"groups":["a",7]`, "not a list of names"},
		{"groups", ann + `"groups":{"a":true}`, "not a list of names"},
		{"groups", ann + `"groups":["` + strings.Repeat("a", maxGroupBytes) + `"]`, "group names exceed"},
		{"", address + `"email":"a@x","email_verified":true`, "User:a@x"},
		{"", address + `"email":"a@x","email_verified":"True"`, "User:a@x"},
		{"", address + `"email":"a@x"`, "User:a@x"},
		{"", ann + `"email":"a@x","email_verified":false`, "User:ann"},
		{"", address + `"email":"A@x","email_verified":false`, "not verified"},
		{"", address + `"email":"a@x","email_verified":"false"`, "not verified"},
		{"", `"name":"+1","phone_number":"+1","phone_number_verified":false`, "not verified"},
	} {
		b, token := testBearer(c.groupsClaim), unsignedToken(c.claims)
		step := b.Step(t.Context(), []byte("n,,\x01auth=Bearer "+token+"\x01\x01"))
		var failure error
		if !step.Done {
			failure = step.Failure
		} else if (step.Groups != nil) != (c.groupsClaim != "") {
			t.Errorf("%s: the groups are %#v", c.claims, step.Groups)
		}
		signOn := OIDCResult{token, "console", "n", func() ([]byte, error) { return []byte(`{"sub":"42"}`), nil }}
		for way, got := range map[string]string{
			"SASL":    outcome(Identity{Principal: step.Principal, Groups: step.Groups}, failure),
			"header":  outcome(b.ValidateAccessToken(t.Context(), token)),
			"sign-on": outcome(b.ValidateIDToken(t.Context(), signOn)),
		} {
			if !strings.Contains(got, c.want) {
				t.Errorf("%s with %.100s: %s, want %s", way, c.claims, got, c.want)
			}
		}
	}
	b := testBearer("")
	b.UnverifiedAddress = true
	if _, err := b.ValidateAccessToken(t.Context(), unsignedToken(address+`"email":"a@x","email_verified":false`)); err != nil {
		t.Errorf("with the setting: %v", err)
	}
}

func TestFutureIssuedAtCountsAsUnknown(t *testing.T) {
	for iat, known := range map[string]bool{"1500": true, "1501": false, "1000000": false} {
		who, err := testBearer("").ValidateAccessToken(t.Context(), unsignedToken(`"name":"ann","iat":`+iat))
		if err != nil || who.Issued.IsZero() == known {
			t.Errorf("iat %s gives %v, %v", iat, who.Issued, err)
		}
	}
}

func TestUserInfoOnlyFillsClaimsMissingFromTheIDToken(t *testing.T) {
	const profile = `"name":"bob","groups":["b"]`
	for _, c := range []struct{ claims, userInfo, want string }{
		{`"name":"ann","groups":["a"]`, "", `User:ann ["Group:a"]`},
		{`"name":"ann"`, `{"sub":"42",` + profile + `}`, `User:ann ["Group:b"]`},
		{`"name":null,"groups":[]`, `{"sub":"42",` + profile + `}`, `User:bob []`},
		{`"x":1`, unsignedToken(profile), `User:bob ["Group:b"]`},
		{`"x":1`, `{"sub":"43",` + profile + `}`, "does not match the token's"},
		{`"sub":null`, `{` + profile + `}`, "does not match the token's"},
		{`"name":"ann"`, "", "no groups claim (karst.sasl.oauthbearer.groups.claim.name), and the UserInfo lookup failed: down"},
		{
			`"groups":[],"email":"old@x","email_verified":true`,
			`{"sub":"42","name":"a@x","email":"a@x","email_verified":false}`, "not verified",
		},
	} {
		s := OIDCResult{unsignedToken(c.claims), "console", "n", func() ([]byte, error) {
			if c.userInfo == "" {
				return nil, errors.New("down")
			}
			return []byte(c.userInfo), nil
		}}
		if got := outcome(testBearer("groups").ValidateIDToken(t.Context(), s)); !strings.Contains(got, c.want) {
			t.Errorf("%s and %s: %s, want %s", c.claims, cmp.Or(c.userInfo, "no answer"), got, c.want)
		}
	}
}
