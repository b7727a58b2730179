package internal_test

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/partitioncmd"
)

func TestConflictingPartitionFlagsAreRejected(t *testing.T) {
	clitest.CommandTree(partitioncmd.Command).ExpectUsageErrors(t, map[string]string{
		"partition reassign t":                    "missing reassignment target",
		"partition reassign --to 1":               "or use --all",
		"partition reassign t --all --to 1":       "cannot be used",
		"partition reassign t --cancel --to 1":    "mutually exclusive",
		"partition reassign t -r 0":               "at least 1",
		"partition reassign t --file plan.json":   "the file specifies the partitions",
		"partition elect":                         "or use --all",
		"partition elect t --preferred --unclean": "cannot be used",
	})
}
