package securitycmd

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
)

func TestInvalidQuotasAreRejected(t *testing.T) {
	clitest.CommandTree(QuotaCommand).ExpectUsageErrors(t, map[string]string{
		"quota set produce=1":                         "missing --user",
		"quota set --user a --default-user produce=1": "either a single --user",
		"quota set --user a speed=1":                  "unknown quota",
		"quota set --user a produce=0":                "greater than 0",
		"quota set --user a mutation=5MiB/s":          "greater than 0",
	})
}
