package kafkatools

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/javanum"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// quotaTypes maps the tool's entity types to the protocol's.
var quotaTypes = map[string]string{"clients": "client-id", "users": "user", "ips": "ip"}

// quotaEntity converts the command line's entities into the entity of a quota. It leaves out those
// that have neither a name nor --entity-default.
func quotaEntity(parts []entity) ops.QuotaEntity {
	out := ops.QuotaEntity{}
	for _, e := range parts {
		if e.named {
			out[quotaTypes[e.kind]] = &e.name
		} else if e.isDefault {
			out[quotaTypes[e.kind]] = nil
		}
	}
	return out
}

// alterClient changes the quotas of a user, client id or address, or the credentials of a user.
func alterClient(ctx context.Context, a *toolCall, l *admin.Client, parts []entity) error {
	set, unset, err := a.configChanges()
	if err != nil {
		return err
	}
	e, keys := quotaEntity(parts), slices.AppendSeq(slices.Clone(unset), maps.Keys(set))
	quotas := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { _, ok := scram.ParseMechanism(key); return ok })
	switch {
	case len(e) < len(parts):
		err = exit.Usagef("An entity-name or default entity must be specified with --alter of users, clients or ips, once for each type")
	case len(quotas) == len(keys):
		err = alterQuotas(ctx, l, e, set, unset)
	case len(quotas) > 0:
		err = toolError("Cannot alter both quota and SCRAM credential configs simultaneously.")
	case len(e) > 1 || e["user"] == nil:
		err = toolError("SCRAM credentials can only be altered for one named user.")
	default:
		err = alterCredentials(ctx, l, *e["user"], set, unset)
	}
	if err == nil {
		printUpdated(a, parts[0])
	}
	return err
}

func alterQuotas(ctx context.Context, l *admin.Client, e ops.QuotaEntity, set map[string]string, unset []string) error {
	have, err := l.QuotaOf(ctx, e)
	if err != nil {
		return err
	}
	q := ops.Quota{Entity: e, Values: map[string]float64{}}
	for _, key := range unset {
		q.Values[key] = 0
		if have[key] == 0 {
			return toolError("Invalid config(s): %s", key)
		}
	}
	for key, text := range set {
		// The error does not quote the value: if the key is a misspelled SCRAM mechanism, the value
		// holds a password.
		if q.Values[key], err = strconv.ParseFloat(text, 64); err != nil || q.Values[key] <= 0 {
			return toolError("Cannot parse quota configuration value for %s: it must be a number greater than 0", key)
		}
	}
	if caveat := q.Caveat(); caveat != "" {
		l.Session.Warn("%s", caveat)
	}
	if err := l.AlterQuota(ctx, q, false); err != nil {
		return err
	}
	return l.WaitForQuota(ctx, q)
}

var credentialPattern = lazyregexp.New(`^(?:iterations=(-1|\d{1,9}),)?password=(.+)$`)

func alterCredentials(ctx context.Context, l *admin.Client, user string, set map[string]string, unset []string) error {
	want, passwords := ops.Credentials{}, map[scram.Mechanism]string{}
	for _, name := range unset {
		m, _ := scram.ParseMechanism(name)
		want[m] = 0
	}
	for name, text := range set {
		parts := credentialPattern().FindStringSubmatch(text)
		if parts == nil {
			return toolError("Invalid credential property %s: expected [password=SECRET] or [iterations=N,password=SECRET]",
				name)
		}
		m, _ := scram.ParseMechanism(name)
		iterations, _ := strconv.Atoi(parts[1])
		want[m], passwords[m] = cmp.Or(int32(max(iterations, 0)), scram.MinIterations), parts[2]
	}
	l.WarnOfRemainingCredentials(ctx, user, want)
	if err := exit.ForEach(slices.Sorted(maps.Keys(want)), func(m scram.Mechanism) error {
		if want[m] == 0 {
			return exit.Wrap(m.String(), l.DeleteCredential(ctx, user, m))
		}
		return exit.Wrap(m.String(), l.SetPassword(ctx, user, m, want[m], passwords[m]))
	}); err != nil {
		return err
	}
	return l.WaitForUser(ctx, user, want)
}

func describeClients(ctx context.Context, a *toolCall, l *admin.Client, parts []entity) error {
	quotas, err := l.Quotas(ctx, quotaEntity(parts))
	if err != nil {
		return err
	}
	for _, q := range quotas {
		isMissing := func(e entity) bool { _, ok := q.Entity[quotaTypes[e.kind]]; return !ok }
		if len(q.Entity) == len(parts) && !slices.ContainsFunc(parts, isMissing) {
			printQuota(a, q)
		}
	}
	switch e := parts[0]; {
	case len(parts) > 1 || e.kind != "users" || e.isDefault:
		return nil
	case e.named:
		return printCredentials(ctx, a, l, e.name)
	}
	return printCredentials(ctx, a, l)
}

func printQuota(a *toolCall, q ops.Quota) {
	var who, values []string
	for _, t := range ops.QuotaEntityTypes {
		label := strings.Replace(t, "user", "user-principal", 1)
		if name, ok := q.Entity[t]; name != nil {
			who = append(who, label+" '"+ui.EscapeControlChars(*name)+"'")
		} else if ok {
			who = append(who, "the default "+label)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(q.Values)) {
		values = append(values, key+"="+javanum.FormatDouble(q.Values[key]))
	}
	a.print("Quota configs for %s are %s", strings.Join(who, ", "), strings.Join(values, ", "))
}

func printCredentials(ctx context.Context, a *toolCall, l *admin.Client, names ...string) error {
	users, err := l.Users(ctx, names...)
	for _, name := range slices.Sorted(maps.Keys(users)) {
		var values []string
		for _, m := range slices.Sorted(maps.Keys(users[name])) {
			values = append(values, fmt.Sprintf("%s=iterations=%d", m, users[name][m]))
		}
		a.print("SCRAM credential configs for user-principal '%s' are %s", ui.EscapeControlChars(name), strings.Join(values, ", "))
	}
	return err
}
