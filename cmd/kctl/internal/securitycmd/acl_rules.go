package securitycmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/aclrules"
)

func ruleFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "allow", Usage: "`PRINCIPAL` that is allowed: User:NAME, NAME, Group:NAME, or * for every user; repeatable",
		},
		&cli.StringSliceFlag{Name: "deny", Usage: "`PRINCIPAL` that is denied; repeatable"},
		&cli.StringSliceFlag{Name: "principal", Usage: "`PRINCIPAL`; create allows it, list and delete select its rules of both kinds"},
		&cli.StringSliceFlag{Name: "op", Usage: "`OPERATIONS`, separated by commas: read, write, create, delete, alter, describe, " +
			"describe-configs, alter-configs, all, ..."},
		&cli.StringSliceFlag{Name: "role", Usage: "the operations of a `ROLE`: producer, consumer or admin"},
		&cli.StringSliceFlag{Name: "host", Usage: "client `ADDRESS` or network such as 10.0.0.0/8 (default: every host)"},
		&cli.StringSliceFlag{Name: "topic", Usage: "topic `NAME`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "group", Usage: "group `NAME`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "txn-id", Usage: "transactional `ID`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "token", Usage: "`ID` of a delegation token"},
		&cli.StringSliceFlag{Name: "token-owner", Usage: "`PRINCIPAL` as a resource, for create-tokens and describe-tokens"},
		&cli.BoolFlag{Name: "cluster", Usage: "the cluster resource"},
		&cli.BoolFlag{Name: "prefix", Usage: "take the names as prefixes"},
	}
}

func parseRules(c *cli.Context) (aclrules.Rules, error) {
	return aclrules.Parse(c.StringSlice, aclrules.Switches{Cluster: c.Bool("cluster"), Prefix: c.Bool("prefix")})
}
