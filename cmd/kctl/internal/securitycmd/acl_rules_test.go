package securitycmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// bindingsOf returns what `kctl acl create` would store for the flags.
func bindingsOf(t *testing.T, flags string) (rows []string) {
	create := func(*ui.Session) *cli.Command {
		return &cli.Command{Name: "create", Flags: ruleFlags(), Action: func(c *cli.Context) error {
			r, err := parseRules(c)
			if err != nil {
				return err
			}
			all, err := r.Bindings()
			for _, b := range all {
				rows = append(rows, fmt.Sprint(b.Permission, b.Operation, b.Type, b.Pattern)+" "+b.Name+" "+b.Principal)
			}
			return err
		}}
	}
	if _, stderr, status := clitest.CommandTree(create).Run(t, nil, "create "+flags); status != exit.OK {
		t.Errorf("%s: %s", flags, stderr)
	}
	return rows
}

func TestACLFlagsAreConvertedToBindings(t *testing.T) {
	for flags, want := range map[string][]string{
		"--allow app --op write --topic a*":  {"Allow Write Topic Prefixed a User:app"},
		"--deny user:app --op all --topic *": {"Deny All Topic Literal * User:app"},
		"--allow app --role consumer --topic t --group g": {
			"Allow Read Topic Literal t User:app", "Allow Describe Topic Literal t User:app",
			"Allow Read Group Literal g User:app",
		},
	} {
		if got := bindingsOf(t, flags); !slices.EqualFunc(got, want, strings.EqualFold) {
			t.Errorf("%s: %q, want %q", flags, got, want)
		}
	}
}

func TestACLsThatCouldNeverMatchAreRejected(t *testing.T) {
	clitest.CommandTree(ACLCommand).ExpectUsageErrors(t, map[string]string{
		"acl create --op read --topic t":                         "missing --allow or --deny",
		"acl create --allow app --topic t":                       "missing --op or --role",
		"acl create --allow app --op read":                       "missing a resource",
		"acl create --allow app --role reader --topic t":         "unknown role",
		"acl create --allow app --op write --group g":            "none of the specified operations applies",
		"acl create --allow app --op read --topic a*b":           "only allowed at the end",
		"acl create --deny Group:a,Group:b --op read --topic t":  "specify each principal",
		"acl create --allow app* --op read --topic t":            "specify a complete user name",
		"acl create --allow app --op read --topic t --host web1": "web1",
	})
}

func TestRevokeRequiresASingleUser(t *testing.T) {
	clitest.CommandTree(UserCommand).ExpectUsageErrors(t, map[string]string{
		"user revoke Group:staff": "not a single user", "user revoke *": "not a single user", "user revoke User:*": "not a single user",
		"user revoke user:ann": `did you mean "ann"`, "user revoke \ufeffann": `did you mean "ann"`,
	})
}
