package kctlmsg

import (
	"strings"
	"testing"
)

func TestAuditLogRedactsMirrorSecrets(t *testing.T) {
	for _, body := range []string{
		`{"name":"old","settings":{"bootstrap.servers":"k:1","sasl.password":"hunter2"}}`,
		`{"name":"old","Settings":{"bootstrap.servers":"k:1","pasword":"hunter2"},"other":"hunter2"}`,
	} {
		for _, key := range []int16{CreateMirrorKey, ChangeMirrorKey} {
			if got := string(RedactForAudit(key, []byte(body))); strings.Contains(got, "hunter2") || !strings.Contains(got, "k:1") {
				t.Errorf("%d: %s", key, got)
			}
		}
	}
}
