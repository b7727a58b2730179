package awskeys

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"gopkg.in/ini.v1"
)

type warnKey struct{}

// WithWarningHandler returns a context with which ProviderChain.Get calls warn when it skips a
// profile that has failed. It uses the context because a parameter could not be passed through the
// Kafka client library to the SASL mechanism.
func WithWarningHandler(ctx context.Context, warn func(string)) context.Context {
	return context.WithValue(ctx, warnKey{}, warn)
}

// warnOfProfile reports the failure of the profile once, and not again at each refresh.
func (c *ProviderChain) warnOfProfile(ctx context.Context) {
	name := cmp.Or(os.Getenv("AWS_PROFILE"), "default")
	warn, _ := ctx.Value(warnKey{}).(func(string))
	if why := profileFailure(name); warn != nil && why != "" && why != c.warned {
		c.warned = why
		warn(fmt.Sprintf("cannot get credentials from the AWS profile %q: %s; trying the machine's IAM role instead",
			name, why))
	}
}

// profileFailure returns why a profile has provided no keys, or "" if it is not meant to provide
// any. It reads the files itself, because minio-go's errors may quote a secret, and minio-go
// returns no error for role_arn.
func profileFailure(name string) string {
	settings, err := settingsOf(name)
	has := func(names ...string) bool {
		return slices.ContainsFunc(names, func(n string) bool { return slices.Contains(settings, n) })
	}
	switch {
	case err != nil:
		return "a shared AWS config or credentials file cannot be read or parsed"
	case has("aws_access_key_id", "aws_secret_access_key"):
		return "the profile needs both aws_access_key_id and aws_secret_access_key"
	case has("sso_role_name", "sso_session", "sso_start_url"):
		return "single sign-on failed; run `aws sso login`"
	case has("credential_process"):
		return "credential_process failed; check that the command runs, has at least one argument and has no quotes"
	case has("role_arn"):
		return "role_arn is not supported"
	case len(settings) == 0 && name != "default":
		return "the profile is not in the shared AWS config or credentials files"
	}
	return ""
}

// settingsOf returns the names of a profile's settings in both shared files.
func settingsOf(profile string) (names []string, _ error) {
	for variable, file := range map[string]string{
		"AWS_CONFIG_FILE": "config", "AWS_SHARED_CREDENTIALS_FILE": "credentials",
	} {
		path := os.Getenv(variable)
		if home, err := os.UserHomeDir(); path == "" && err == nil {
			path = filepath.Join(home, ".aws", file)
		}
		f, err := ini.LooseLoad(path) // a missing file counts as empty
		if err != nil {
			return nil, err
		}
		names = slices.Concat(names, f.Section(profile).KeyStrings(), f.Section("profile "+profile).KeyStrings())
	}
	return names, nil
}
