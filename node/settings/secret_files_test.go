package settings

import (
	"slices"
	"testing"
)

func TestFilesWithSecretsAreListed(t *testing.T) {
	for text, want := range map[string][]string{
		"num.partitions=2":          {"/pw"},
		"ssl.keystore.password=abc": {"/etc/s.properties", "/pw"},
	} {
		loaded, err := Load(Options{
			File: "/etc/s.properties", Environ: []string{"KARST_SSL_KEY_PASSWORD_FILE=/pw"},
			ReadFile: func(string) ([]byte, error) { return []byte(text), nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.Sorted(slices.Values(loaded.Broker.SecretFiles)); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}
