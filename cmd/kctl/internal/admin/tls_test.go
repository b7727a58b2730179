package admin

import (
	"io"
	"strings"
	"testing"
)

// The current profile also applies to an address from elsewhere, which may be another cluster's.
func TestAdviceNamesTheProfileThatChoseTheProtocol(t *testing.T) {
	profile := Profile{Properties: map[string]string{"security.protocol": "sasl_ssl"}}
	for protocol, want := range map[string]bool{"sasl_ssl": true, "SSL": false} {
		l := Client{Props: &Properties{Values: map[string]string{"security.protocol": protocol}, profile: profile}}
		if advice := l.SecurityAdvice(io.EOF); strings.Contains(advice, "profile") != want {
			t.Errorf("with %s: %s", protocol, advice)
		}
	}
}
