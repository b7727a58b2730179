package ops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
)

// QuotaEntity maps the entity types user, client-id and ip to a name. A nil name is the default of the type.
type QuotaEntity map[string]*string

// QuotaEntityTypes lists the entity types in the order in which they are shown.
var QuotaEntityTypes = []string{"user", "client-id", "ip"}

// Set sets the name for one entity type. A user can be given as NAME or as User:NAME.
func (e QuotaEntity) Set(entityType, name string) {
	if entityType == "user" {
		name = strings.TrimPrefix(name, "User:")
	}
	e[entityType] = &name
}

func (e QuotaEntity) String() string { return strings.Join(e.Parts(), ",") }

// Parts returns type=name for each type of the entity.
func (e QuotaEntity) Parts() (parts []string) {
	for _, t := range QuotaEntityTypes {
		if name, ok := e[t]; ok {
			parts = append(parts, t+"="+*cmp.Or(name, new("<default>")))
		}
	}
	return parts
}

// Quota holds the limits of one entity, by Kafka's quota keys.
type Quota struct {
	Entity QuotaEntity
	Values map[string]float64
}

// Quotas returns the quotas of the entities that include filter, sorted by entity.
func (c Client) Quotas(ctx context.Context, filter QuotaEntity) ([]Quota, error) {
	return describeQuotas(ctx, c.RequestorFor(c.Kafka), filter)
}

func describeQuotas(ctx context.Context, from kmsg.Requestor, filter QuotaEntity) ([]Quota, error) {
	req := kmsg.NewPtrDescribeClientQuotasRequest()
	for t, name := range filter {
		c := kmsg.DescribeClientQuotasRequestComponent{EntityType: t, MatchType: kmsg.QuotasMatchTypeExact, Match: name}
		if name == nil {
			c.MatchType = kmsg.QuotasMatchTypeDefault
		}
		req.Components = append(req.Components, c)
	}
	resp, err := req.RequestWith(ctx, from)
	if err != nil {
		return nil, err
	}
	var quotas []Quota
	for _, e := range resp.Entries {
		q := Quota{Entity: QuotaEntity{}, Values: map[string]float64{}}
		for _, part := range e.Entity {
			q.Entity[part.Type] = part.Name
		}
		for _, v := range e.Values {
			q.Values[v.Key] = v.Value
		}
		quotas = append(quotas, q)
	}
	slices.SortFunc(quotas, func(a, b Quota) int { return cmp.Compare(a.Entity.String(), b.Entity.String()) })
	return quotas, operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
}

// QuotaOf returns the limits that are set for exactly this entity.
func (c Client) QuotaOf(ctx context.Context, e QuotaEntity) (map[string]float64, error) {
	return quotaOf(ctx, c.Kafka, e)
}

func quotaOf(ctx context.Context, from kmsg.Requestor, e QuotaEntity) (map[string]float64, error) {
	quotas, err := describeQuotas(ctx, from, e)
	for _, q := range quotas {
		if len(q.Entity) == len(e) {
			return q.Values, err
		}
	}
	return nil, err
}

// AlterQuota sets the values of q. A value of 0 removes that limit.
func (c Client) AlterQuota(ctx context.Context, q Quota, validateOnly bool) error {
	var entry kmsg.AlterClientQuotasRequestEntry
	for t, name := range q.Entity {
		entry.Entity = append(entry.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: t, Name: name})
	}
	for key, v := range q.Values {
		entry.Ops = append(entry.Ops, kmsg.AlterClientQuotasRequestEntryOp{Key: key, Value: v, Remove: v == 0})
	}
	req := kmsg.NewPtrAlterClientQuotasRequest()
	req.Entries, req.ValidateOnly = append(req.Entries, entry), validateOnly
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil || len(resp.Entries) == 0 {
		return cmp.Or(err, operr.ErrMissingFromResponse)
	}
	return operr.FromCode(resp.Entries[0].ErrorCode, resp.Entries[0].ErrorMessage)
}

// WaitForQuota waits until every broker shows a change that AlterQuota made.
func (c Client) WaitForQuota(ctx context.Context, q Quota) error {
	return c.waitWhileAllowed(ctx, "the quota change", func(b *kgo.Broker) (bool, error) {
		have, err := quotaOf(ctx, b, q.Entity)
		return includes(have, q.Values), err
	})
}

// Caveat explains why a limit will not have the expected effect, or returns "".
func (q Quota) Caveat() string {
	user := q.Entity["user"]
	for _, limit := range q.Values {
		if limit > 0 && user != nil && strings.HasPrefix(strings.ToLower(*user), "group:") {
			return "quotas cannot be set on Group principals, so this has no effect on the members of " + *user + "; " +
				"set a quota for each user, or for the default user"
		}
	}
	return ""
}

// QuotaChange returns AlterQuota as a Change that is confirmed with WaitForQuota.
func (c Client) QuotaChange(q Quota) Change {
	if caveat := q.Caveat(); caveat != "" {
		c.Warn("%s", caveat)
	}
	return ChangeWithDryRun(func(ctx context.Context, dry bool) error { return c.AlterQuota(ctx, q, dry) },
		func(ctx context.Context) error { return c.WaitForQuota(ctx, q) })
}

// QuotaRemoval removes the named limits of an entity, or all if none is named. It also returns
// their values.
func (c Client) QuotaRemoval(ctx context.Context, e QuotaEntity, keys ...string) (map[string]float64, Change, error) {
	limits, err := c.QuotaOf(ctx, e)
	maps.DeleteFunc(limits, func(key string, _ float64) bool { return len(keys) > 0 && !slices.Contains(keys, key) })
	if err == nil && len(limits) == 0 {
		err = &operr.Error{
			Kind: operr.KindNotFound, Text: e.String() + " has no such quota", Advice: "`kctl quota list` shows the " +
				"existing quotas",
		}
	}
	removal := Quota{Entity: e, Values: map[string]float64{}}
	for key := range limits {
		removal.Values[key] = 0
	}
	return limits, c.QuotaChange(removal), err
}
