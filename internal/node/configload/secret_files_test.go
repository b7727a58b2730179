package configload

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

func TestSystemdEnvironmentFileIsListedIfItHoldsSecret(t *testing.T) {
	for variable, want := range map[string]bool{
		"AWS_SECRET_ACCESS_KEY=abc": true, "KARST_NOTIFY_URL=https://chat.invalid/abc": true,
		"AWS_REGION=abc": false, "KARST_STORE_KEY=/etc/karst/store.key": false,
	} {
		loaded, err := Load(Options{
			Environ: []string{variable}, ReadFile: func(string) ([]byte, error) { return []byte(variable), nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(loaded.Broker.SecretFiles, unitVariables) != want {
			t.Errorf("%s: %q", variable, loaded.Broker.SecretFiles)
		}
	}
}
