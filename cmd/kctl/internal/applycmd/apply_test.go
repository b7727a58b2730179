package applycmd

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/testkit"
)

func TestManifestValuesBecomeKafkasText(t *testing.T) {
	const text = "topics: [{name: t, configs: {cleanup.policy: [compact, delete]}}]\n---\ntopics: [{name: u}]"
	s, _, _ := testkit.Session(text, nil)
	m, err := readManifest(s, "-")
	if err != nil || len(m.Topics) != 2 || m.Topics[0].Configs["cleanup.policy"].Value != "compact,delete" {
		t.Errorf("%+v, %v", m, err)
	}
}

func TestDoubtfulManifestsAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"topics: [{name: t}, {name: t}]":                     "a name of its own",
		"topics: [{name: t, partitions: -1}]":                "at least 1",
		"topics: [{name: t, partitons: 3}]":                  "partitons",
		"topics: [{name: t, configs: {retention.ms: null}}]": "want a value",
		"topics: [{name: t, configs: {retention.ms: 6M}}]":   "180d",
	} {
		s, _, _ := testkit.Session(text, nil)
		if _, err := readManifest(s, "-"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
