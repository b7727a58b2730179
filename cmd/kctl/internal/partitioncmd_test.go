package internal_test

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/partitioncmd"
	"github.com/karstlog/karst/cmd/kctl/internal/testkit"
)

func TestContradictionsAreRefused(t *testing.T) {
	testkit.Tree(partitioncmd.Command).Refuses(t, map[string]string{
		"partition reassign t":                    "where to?",
		"partition reassign --to 1":               "or --all",
		"partition reassign t --all --to 1":       "contradict",
		"partition reassign t --cancel --to 1":    "exclude each other",
		"partition reassign t -r 0":               "at least 1",
		"partition reassign t --file plan.json":   "give no others",
		"partition elect":                         "or --all",
		"partition elect t --preferred --unclean": "contradict",
	})
}
