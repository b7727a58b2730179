package internal_test

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/topiccmd"
)

func TestInvalidTopicChangesAreRejected(t *testing.T) {
	clitest.CommandTree(topiccmd.Command).ExpectUsageErrors(t, map[string]string{
		"topic create":                          "missing topic",
		"topic create t -p 0":                   "--partitions must be at least 1",
		"topic create t --assignments 0:1 -p 2": "omit -p and -r",
		"topic create t --assignments 0:x":      "not a broker id",
		"topic create t -c a=1 -c a=2":          "specified twice",
		"topic alter t":                         "nothing to change",
		"topic trim t":                          "--before",
	})
}
