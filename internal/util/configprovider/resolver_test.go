package configprovider

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestResolveReferencesWithAllowLists(t *testing.T) {
	root := t.TempDir()
	in := func(name string) string { return filepath.Join(root, name) }
	if err := errors.Join(
		os.Mkdir(in("open"), 0o700), os.Mkdir(in("opener"), 0o700),
		os.WriteFile(in("open/all"), []byte("\ufeffa=old\r\na = one\r\nb:c=two\r\nnested=${env:APP_A}\r\n"), 0o600),
		os.WriteFile(in("open/pw"), []byte("three\n"), 0o600),
		os.WriteFile(in("opener/pw"), []byte("a=canary"), 0o600),
		os.Symlink(in("opener/pw"), in("open/out")), os.Symlink("pw", in("open/link")),
	); err != nil {
		t.Fatal(err)
	}
	r := Resolver{
		ReadFile: os.ReadFile,
		Getenv:   func(name string) string { return map[string]string{"APP_A": "four", "NO_APP_A": "canary"}[name] },
		Settings: map[string]string{
			"config.providers":                             "file, dir,Env,any,relative,vault,bare",
			"config.providers.file.class":                  kafkaPackage + "FileConfigProvider",
			"config.providers.file.param.allowed.paths":    in("open"),
			"config.providers.dir.class":                   kafkaPackage + "DirectoryConfigProvider",
			"config.providers.dir.param.allowed.paths":     in("open"),
			"config.providers.env.class":                   kafkaPackage + "EnvVarConfigProvider",
			"config.providers.env.param.allowlist.pattern": "APP|APP_.*",
			"config.providers.any.class":                   kafkaPackage + "DirectoryConfigProvider",
			"config.providers.vault.class":                 "com.acme.Vault",

			"config.providers.relative.class":               kafkaPackage + "FileConfigProvider",
			"config.providers.relative.param.allowed.paths": "open",
		},
	}
	for _, c := range []struct{ value, want, err string }{
		{value: "<${file:ROOT/open/all:a}|${Env:APP_A}>", want: "<one|four>"},
		{value: "${file:ROOT/open/all:b}", want: "c=two"},
		{value: "${file:ROOT/open/all:nested}", want: "${env:APP_A}"},
		{value: "${dir:ROOT/open:pw} ${dir:ROOT/open:link}", want: "three three"},
		{value: "${any:ROOT/opener:pw}", want: "a=canary"},
		{value: "${other:x} ${plain}", want: "${other:x} ${plain}"},
		{value: "${file:ROOT/opener/pw:a}", err: "outside the paths listed in config.providers.file.param.allowed.paths"},
		{value: "${file:ROOT/open/../opener/pw:a}", err: "outside the paths listed in"},
		{value: "${file:ROOT/open/out:a}", err: "outside the paths listed in"},
		{value: "${dir:ROOT/open:out}", err: "outside the paths listed in"},
		{value: "${any:ROOT/open:../opener/pw}", err: "directly inside DIRECTORY"},
		{value: "${Env:NO_APP_A}", err: "does not match the pattern in config.providers.env.param.allowlist.pattern"},
		{value: "${Env:APP_B}", err: "not set"},
		{value: "${Env:/path:APP_A}", err: "cannot have a path"},
		{value: "${file:ROOT/open/all:missing}", err: "property was not found"},
		{value: "${file:ROOT/open/missing:a}", err: "no such file"},
		{value: "${relative:ROOT/open/all:a}", err: "not an absolute path"},
		{value: "${vault:a}", err: "com.acme.Vault"},
		{value: "${bare:a}", err: "config.providers.bare.class is not set"},
	} {
		got, err := r.Resolve(strings.ReplaceAll(c.value, "ROOT", root))
		switch {
		case c.err == "" && (err != nil || got.Value != c.want):
			t.Errorf("%s: %q, %v; want %q", c.value, got.Value, err, c.want)
		case c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err) || strings.Contains(err.Error(), "canary")):
			t.Errorf("%s: %v; want %q", c.value, err, c.err)
		}
	}
}
