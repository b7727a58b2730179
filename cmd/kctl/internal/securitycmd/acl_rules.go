package securitycmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/internal/ops/aclrules"
)

func ruleFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "allow", Usage: "`PRINCIPAL`: principal to allow: User:NAME, NAME, Group:NAME, or * for all users; " +
				"repeatable",
		},
		&cli.StringSliceFlag{Name: "deny", Usage: "`PRINCIPAL`: principal to deny; repeatable"},
		&cli.StringSliceFlag{Name: "principal", Usage: "`PRINCIPAL`: for create, the same as --allow; for list and " +
			"delete, selects the principal's allow and deny rules"},
		&cli.StringSliceFlag{Name: "op", Usage: "`OPERATIONS`: comma-separated operations: read, write, create, " +
			"delete, alter, describe, describe-configs, alter-configs, all, ..."},
		&cli.StringSliceFlag{Name: "role", Usage: "`ROLE`: predefined set of operations: producer, consumer or admin"},
		&cli.StringSliceFlag{Name: "host", Usage: "`ADDRESS`: client IP address or network, such as 10.0.0.0/8 " +
			"(default: all hosts)"},
		&cli.StringSliceFlag{Name: "topic", Usage: "topic `NAME`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "group", Usage: "group `NAME`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "txn-id", Usage: "transactional `ID`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "token", Usage: "delegation token `ID`"},
		&cli.StringSliceFlag{Name: "token-owner", Usage: "`PRINCIPAL`: owner of the delegation tokens (a User " +
			"resource in Kafka), for the create-tokens and describe-tokens operations"},
		&cli.BoolFlag{Name: "cluster", Usage: "select the cluster resource"},
		&cli.BoolFlag{Name: "prefix", Usage: "treat resource names as prefixes"},
	}
}

func parseRules(c *cli.Context) (aclrules.Rules, error) {
	return aclrules.Parse(c.StringSlice, aclrules.BoolFlags{Cluster: c.Bool("cluster"), Prefix: c.Bool("prefix")})
}
