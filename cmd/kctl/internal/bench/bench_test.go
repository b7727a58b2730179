package bench

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/testkit"
)

func TestImpossibleLoadsAreRefused(t *testing.T) {
	testkit.Tree(Command).Refuses(t, map[string]string{
		"bench produce":               "missing topic",
		"bench produce t --size 0":    "--size is between",
		"bench produce t --size 65M":  "--size is between",
		"bench produce t --clients 0": "--clients is between",
		"bench e2e t --rate fast":     "not a rate",
	})
}
