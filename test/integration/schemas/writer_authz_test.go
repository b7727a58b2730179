package schemas_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestTheBrokersACLsAndAuditLogCoverTheRegistry(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "audit.log")
	root := startSecuredCluster(t, 1, []string{"app"}, testcluster.WithSettings("karst.audit.log="+log))
	app := root.as("app")
	body := registration("", avroRecord("own"))

	// Another registry's topic shows nothing to a user who could not read it before.
	root.CreateTopic(schemasTopic, 1, "cleanup.policy=compact")
	root.Must(root.writeForeign("orders-value", 1, avroRecord("order")))
	root.Must(root.writeForeign("secret-value", 2, avroRecord("secret")))
	root.grant("app", "orders", kadm.OpDescribe)
	app.wantError("GET", byID(1), "", state.CodeDenied, "Read on the topic _schemas")
	app.wantError("GET", "/subjects", "", state.CodeDenied, "Read on the topic _schemas")
	for method, right := range map[string]string{"GET": "Describe", "POST": "Alter", "DELETE": "Alter"} {
		app.wantError(method, kctlmsg.RegistryTopicPath, "", state.CodeDenied, right+" on the cluster")
	}
	root.ok("POST", kctlmsg.RegistryTopicPath, "")

	app.ok("GET", byID(1), "")
	app.wantError("GET", byID(2), "", state.CodeDenied, "")
	if got := app.ok("GET", "/subjects", ""); got != `["orders-value"]` {
		t.Errorf("the user sees %s", got)
	}
	for _, step := range []struct {
		right             kadm.ACLOperation
		topic             string
		method, uri, body string
	}{
		{kadm.OpWrite, "orders", "POST", "/subjects/orders-key/versions", body},
		{kadm.OpDelete, "orders", "DELETE", "/subjects/orders-key", ""},
		{kadm.OpAlterConfigs, "orders", "PUT", "/config/orders-value", `{"compatibility":"FULL"}`},
		{kadm.OpAlter, "", "PUT", "/mode", `{"mode":"READONLY"}`},
	} {
		app.wantError(step.method, step.uri, step.body, state.CodeDenied, "")
		root.grant("app", step.topic, step.right)
		app.ok(step.method, step.uri, step.body)
	}

	want := []string{
		"access false User:app Read _schemas", "change false User:app Alter kafka-cluster",
		"change true User:root Alter kafka-cluster karst.registry.owner=true", "access false User:app Describe secret",
		"change false User:app Write orders POST /subjects/orders-key/versions",
		`change true User:app Write orders {"kind":"register","subject":"orders-key"}`,
		"change true User:app Delete orders", `change true User:app AlterConfigs orders {"kind":"set-config"`,
		`change true User:app Alter kafka-cluster {"kind":"set-mode","subject":"","mode":"READONLY"}`,
	}
	root.Eventually(func() error {
		text, err := os.ReadFile(log)
		root.Must(err)
		for line := range strings.Lines(string(text)) {
			var e audit.Event
			if json.Unmarshal([]byte(line), &e) != nil || e.Request != "KarstSchemas" {
				continue
			}
			got := strings.Join([]string{
				string(e.Kind), string(state.EncodeJSON(e.Allowed)), e.Principal, e.Operation, e.Resource, e.Detail,
			}, " ")
			want = slices.DeleteFunc(want, func(w string) bool { return strings.HasPrefix(got, w) })
		}
		return testkit.ErrorUnless(len(want) == 0, "the audit log lacks %q:\n%s", want, text)
	})
}
