package securitycmd

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
)

// QuotaCommand is `kctl quota`.
func QuotaCommand(s *ui.Session) *cli.Command {
	changed := append(quotaColumns(), statusColumn(func(r quotaRow) string { return r.status }))
	return &cli.Command{
		Name: "quota", Usage: "set, list and delete quotas for users, client ids and IP addresses",
		Subcommands: []*cli.Command{
			cmdline.KindMutating.Command(&cli.Command{
				Name: "set", Usage: "set quotas", ArgsUsage: "QUOTA=LIMIT...",
				Description: cmdline.BuildDescription("Sets rate limits for a user, client id or IP address. Each broker "+
					"enforces the limits separately.\n\n"+
					"The quotas are produce and consume (bytes per second), request (percent of one CPU core), "+
					"mutation (partitions created or deleted per second) and, for IP addresses, connections (new "+
					"connections per second). Kafka's quota names, such as producer_byte_rate, are also accepted.",
					"kctl quota set --user app produce=10MiB/s consume=20MiB/s",
					"kctl quota set --default-user --client-id batch request=50% mutation=5/s",
					"kctl quota set --ip 192.0.2.7 connections=20/s"),
				Flags: changeFlags(entityFlags()...), Action: output.PrintListAction(s, changed, quotaSet),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "list", Usage: "list quotas",
				Description: cmdline.BuildDescription("Lists all quotas, or only those that match the flags.",
					"kctl quota list", "kctl quota list --user app"),
				Flags:  cmdline.JoinFlags(entityFlags(), output.Flags(), admin.ConnectionFlags()),
				Action: output.PrintListAction(s, quotaColumns(), quotaList),
			}),
			cmdline.KindMutating.Command(&cli.Command{
				Name: "delete", Usage: "delete quotas", ArgsUsage: "[QUOTA...]",
				Description: cmdline.BuildDescription("Deletes the specified quotas of a user, client id or IP address. "+
					"Without arguments, deletes all of its quotas.",
					"kctl quota delete --user app produce", "kctl quota delete --ip 192.0.2.7"),
				Flags: changeFlags(append(entityFlags(), ifExistsFlag())...), Action: output.PrintListAction(s, changed, quotaDelete),
			}),
		},
	}
}

func entityFlags() (flags []cli.Flag) {
	for _, t := range ops.QuotaEntityTypes {
		flags = append(flags,
			&cli.StringSliceFlag{Name: t, Usage: "select the " + t + " `NAME`"},
			&cli.BoolFlag{Name: "default-" + t, Usage: "select the default quota, which applies to every " + t +
				" that has no quota of its own"})
	}
	return flags
}

func parseEntity(c *cli.Context, required bool) (ops.QuotaEntity, error) {
	e := ops.QuotaEntity{}
	for _, t := range ops.QuotaEntityTypes {
		switch names, isDefault := c.StringSlice(t), c.Bool("default-"+t); {
		case len(names) > 1 || len(names) == 1 && isDefault:
			return nil, exit.Usagef("specify either a single --%s or --default-%[1]s", t)
		case isDefault:
			e[t] = nil
		case len(names) == 1:
			e.Set(t, names[0])
		}
	}
	if required && len(e) == 0 {
		return nil, exit.Usagef("missing --user, --client-id or --ip (or --default-user, --default-client-id or --default-ip)")
	}
	return e, nil
}

type quotaRow struct {
	entity      ops.QuotaEntity
	key, status string
	limit       float64
}

func quotaColumns() []output.Column[quotaRow] {
	return []output.Column[quotaRow]{
		{
			Key: "entity", Doc: "the user, client-id or ip that the quota applies to; the name is null for a default " +
				"quota",
			Value: func(r quotaRow) any { return r.entity }, Text: func(r quotaRow) string { return r.entity.String() },
		},
		{Key: "quota", Doc: "the Kafka quota name", Value: func(r quotaRow) any { return r.key }},
		{
			Key: "limit", Right: true, Doc: "the limit in bytes, partitions or connections per second; for a request " +
				"quota, in percent of one CPU core",
			Value: func(r quotaRow) any { return r.limit },
			Text:  func(r quotaRow) string { return ops.FormatQuota(r.key, r.limit) },
		},
	}
}

func quotaRows(e ops.QuotaEntity, limits map[string]float64, status string) (rows []quotaRow) {
	for _, key := range slices.Sorted(maps.Keys(limits)) {
		rows = append(rows, quotaRow{e, key, status, limits[key]})
	}
	return rows
}

func quotaList(s *ui.Session, c *cli.Context) (rows []quotaRow, err error) {
	filter, err := parseEntity(c, false)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	quotas, err := l.Quotas(ctx, filter)
	for _, q := range quotas {
		rows = append(rows, quotaRows(q.Entity, q.Values, "")...)
	}
	return rows, err
}

func quotaSet(s *ui.Session, c *cli.Context) ([]quotaRow, error) {
	e, err := parseEntity(c, true)
	if err = cmp.Or(err, cmdline.CheckArgCount(c, 1, -1, "QUOTA=LIMIT")); err != nil {
		return nil, err
	}
	limits := map[string]float64{}
	for _, arg := range c.Args().Slice() {
		name, text, _ := strings.Cut(arg, "=")
		key, err := ops.QuotaKey(name)
		if err == nil {
			limits[key], err = ops.ParseQuota(key, text)
		}
		if err != nil {
			return nil, err
		}
	}
	l, _, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	q := ops.Quota{Entity: e, Values: limits}
	status, err := l.Run(c, l.QuotaChange(q))
	return quotaRows(e, limits, status), err
}

func quotaDelete(s *ui.Session, c *cli.Context) ([]quotaRow, error) {
	e, err := parseEntity(c, true)
	if err != nil {
		return nil, err
	}
	keys := c.Args().Slice()
	for i, name := range keys {
		if keys[i], err = ops.QuotaKey(name); err != nil {
			return nil, err
		}
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	limits, ch, err := l.QuotaRemoval(ctx, e, keys...)
	if err != nil {
		return nil, ignoreIfAbsent(c, err)
	}
	status, err := l.Run(c, ch)
	return quotaRows(e, limits, status), err
}
