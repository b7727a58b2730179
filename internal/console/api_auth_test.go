package console_test

import "testing"

func TestAPIsAcceptBearerTokensButNotCookies(t *testing.T) {
	c := startAuthFixture(t)
	u := c.browser()
	u.post(200, "/topics", "do=Log in&user=ann&password=canary")
	for _, path := range []string{"/v1/topics", "/registry/schemas/types"} {
		u.expect(401, path, "")
		u.expect(401, path, "", "Authorization", "Bearer canary")
		u.expect(200, path, "", "Authorization", "Bearer "+c.provider.AccessToken("JWT", "ann", nil))
	}
}
