package schemas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestReleasingTheRegistryBySettingNeedsAlterOnTheCluster(t *testing.T) {
	t.Parallel()
	root := startSecuredCluster(t, 1, []string{"app"})
	root.register("t-value", "", `"int"`)
	root.CreateTopic("plain", 1)
	root.grant("app", "*", kadm.OpAll)
	app := root.as("app")
	alter := func(topic string, replace bool, op kadm.IncrementalOp, value *string) error {
		send := app.Admin.AlterTopicConfigs
		changes := []kadm.AlterConfig{{Op: op, Name: config.RegistryOwnerKey, Value: value}}
		if replace {
			send = app.Admin.AlterTopicConfigsState
			changes = append(changes, kadm.AlterConfig{Name: "cleanup.policy", Value: new("compact")})
		}
		done, err := send(app.Ctx(), changes, topic)
		app.Must(err)
		return done[0].Err
	}
	for name, err := range map[string]error{
		"set":     alter(schemasTopic, false, kadm.SetConfig, new("false")),
		"delete":  alter(schemasTopic, false, kadm.DeleteConfig, nil),
		"replace": alter(schemasTopic, true, kadm.SetConfig, new(" FALSE")),
	} {
		if !errors.Is(err, kerr.ClusterAuthorizationFailed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	root.Must(alter(schemasTopic, true, kadm.SetConfig, new("true"))) // as a tool that writes back what it has read
	root.Must(alter("plain", true, kadm.SetConfig, new("false")))
	if own := root.ownSettings(schemasTopic); own[config.RegistryOwnerKey] != "true" {
		t.Errorf("the registry's topic has %v", own)
	}
	root.grant("app", "", kadm.OpAlter)
	root.Must(alter(schemasTopic, false, kadm.DeleteConfig, nil))
}

func TestFullRegistryReservesSpaceForOtherUsers(t *testing.T) {
	t.Parallel()
	root := startSecuredCluster(t, 1, []string{"app"}, testcluster.WithSettings("karst.memory.limit=128MiB"))
	root.grant("app", "t", kadm.OpWrite)
	app := root.as("app")
	large := fmt.Sprintf(`{"schema":"\"int\"","metadata":{"properties":{"a":%q}}}`, strings.Repeat("x", 1000<<10))
	for i := range 6 {
		app.ok("POST", fmt.Sprintf("/subjects/:.c%d:t-value/versions", i), large)
	}
	small := registration("", `"int"`)
	app.wantError("POST", "/subjects/t-key/versions", small, state.CodeTooLarge, "The registry is full")
	root.ok("POST", "/subjects/t-key/versions", small)
	root.wantError("POST", "/subjects/t-value/versions", large, state.CodeTooLarge, "The registry is full")
}

func TestHTTPReadsAndSettingValuesAreAudited(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "audit")
	s := startSecuredCluster(t, 1, nil, withREST("karst.audit.log="+log))
	root := s.httpClient().authenticatedAs("root")
	path := root.newTopic("t", 1, "retention.ms=7000000")
	for range 3 {
		root.expect("GET "+path, "", 200)
		root.expect("GET /topics", "", 200)
	}
	_, err := s.Admin.AlterBrokerConfigs(s.Ctx(), []kadm.AlterConfig{
		{Name: "listener.name.plaintext.ssl.key.password", Value: new("canary")},
		{Name: "unknown", Value: new("canary")},
		{Name: "ssl.truststore.location", Value: new("https://me:canary@host/")},
	})
	s.Must(err)
	s.Must(s.TryAlterConfigs("t", "retention.ms=8000000"))
	var text []byte
	s.Eventually(func() error {
		text, err = os.ReadFile(log)
		return testkit.ErrorUnless(strings.Contains(string(text), "retention.ms=8000000"), "the log has %s %v", text, err)
	})
	const read = `"event":"access","allowed":true,"principal":"User:root".*`
	for pattern, want := range map[string]int{
		read + `"operation":"Read","resource_type":"Topic","resource":"t"`: 1,
		read + `"request":"/topics"`:                                       1,
		"retention.ms=7000000":                                             1,
		`password=\(hidden\), unknown=\(hidden\)`:                          1,
		"canary": 0,
	} {
		if got := len(regexp.MustCompile(pattern).FindAll(text, -1)); got != want {
			t.Errorf("%d lines with %s, want %d:\n%s", got, pattern, want, text)
		}
	}
}
