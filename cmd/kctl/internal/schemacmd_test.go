package internal_test

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/schemacmd"
)

func TestInvalidSchemaCommandsAreRejectedBeforeConnecting(t *testing.T) {
	clitest.CommandTree(schemacmd.Command).ExpectUsageErrors(t, map[string]string{
		"schema get":                                 "missing the subject",
		"schema get s --id 1 --version 2":            "only one of",
		"schema get --id 0":                          "--id must be",
		"schema get s --version first":               "a positive number or latest",
		"schema list s --prefix t":                   "not both",
		"schema register s":                          "-f FILE",
		"schema register s a -f b":                   "one schema file",
		"schema register s -f a --version 2":         "requires --id",
		"schema delete s --version=":                 "--version is empty",
		"schema delete s --version 0":                "a positive number",
		"schema config s --compatibility sideways":   "one of BACKWARD",
		"schema config s --policy lenient --reset":   "not both",
		"schema copy":                                "use --from URL",
		"schema mode --set off":                      "one of READWRITE",
		"schema list --registry registry.local:8081": "expected a URL",
	})
}
