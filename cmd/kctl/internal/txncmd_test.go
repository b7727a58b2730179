package internal_test

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/txncmd"
)

func TestTxnCommandsRequireFullyIdentifiedTransaction(t *testing.T) {
	clitest.CommandTree(txncmd.Command).ExpectUsageErrors(t, map[string]string{
		"txn commit --topic t --partition 0":    "--start-offset",
		"txn commit --topic t --start-offset 0": "--partition",
		"txn abort":                             "--txn-id",
		"txn describe":                          "missing",
	})
}
