package settings

import (
	"fmt"
	"strings"
	"testing"
)

// emptyFrom returns the ways in which the value of a setting can be empty.
func emptyFrom(name string) map[string]loadCase {
	const provider = "config.providers=d\nconfig.providers.d.class=" +
		"org.apache.kafka.common.config.provider.DirectoryConfigProvider\n"
	variable := variableOf(name)
	return map[string]loadCase{
		"a line":            {file: name + "="},
		"blanks":            {file: name + `=\ \t`},
		"a variable":        {env: variable + "="},
		"a variable's file": {env: variable + "_FILE=/run/empty"},
		"no file":           {env: variable + "_FILE="},
		"a provider":        {file: provider + name + "=${d:/run:empty}"},
	}
}

func TestAnEmptyValueTurnsNoProtectionOffInSilence(t *testing.T) {
	needs := map[string]string{"karst.store.key": "karst.store=s3://acme"}
	for _, p := range protections {
		others, ok := needs[p.name]
		if !ok {
			t.Errorf("%s has no case", p.name)
		}
		for source, c := range emptyFrom(p.name) {
			t.Run(p.name+"/"+source, func(t *testing.T) {
				c.file += "\n" + others
				c.env += " KARST_DATA=/d"
				said := []string{p.name + ": its value from", p.effect, "karst.allow.empty=" + p.name}
				founds, upgraded, allowed := c, c, c
				founds.refused = said
				upgraded.dirs, upgraded.warned = "/d/raft", said
				allowed.file += "\nkarst.allow.empty=" + p.name
				for c, findings := range map[*loadCase]int{&founds: 0, &upgraded: 1, &allowed: 0} {
					c.check(t, c.options(t))
					if l, err := Load(c.options(t)); err == nil && len(l.Broker.Outdated) != findings {
						t.Errorf("findings: %v, want %d", l.Broker.Outdated, findings)
					}
				}
			})
		}
	}
}

func TestAnEmptyValueThatTurnsNothingOff(t *testing.T) {
	key := "karst.store.key=" + strings.Repeat("01", 32)
	runCases(t, []loadCase{
		{name: "no store", file: "karst.store.key="},
		{name: "a variable overrides nothing", file: "karst.store=s3://acme\n" + key, env: "KARST_STORE_KEY="},
	})
}

func TestAnEmptySecretIsNotShownAsHidden(t *testing.T) {
	for source, c := range emptyFrom("karst.store.key") {
		l, err := Load(c.options(t))
		if err != nil {
			t.Fatal(source, err)
		}
		shown := fmt.Sprint(printed(t, l), l.Entries)
		if strings.Contains(shown, "store.key="+hidden) || strings.Contains(shown, "store.key "+hidden) {
			t.Errorf("%s: %s", source, shown)
		}
	}
}
