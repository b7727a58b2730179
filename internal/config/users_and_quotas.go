package config

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// InitialUser is a user that the broker creates at startup, unless it exists.
type InitialUser struct {
	Name, Password string
	Admin          bool // the user gets ACLs that allow everything
}

// DelegationTokens holds the settings of delegation tokens.
type DelegationTokens struct {
	SecretKey     string        // delegation.token.secret.key; empty: tokens are disabled
	Expiry        time.Duration // delegation.token.expiry.time.ms
	MaxLifetime   time.Duration // delegation.token.max.lifetime.ms
	CheckInterval time.Duration // delegation.token.expiry.check.interval.ms
}

// Quotas holds the broker's settings for quotas and connection rates. The client quotas themselves
// are stored in the metadata log.
type Quotas struct {
	Windows         int32         // quota.window.num
	Window          time.Duration // quota.window.size.seconds
	MutationWindows int32         // controller.quota.window.num
	MutationWindow  time.Duration // controller.quota.window.size.seconds
	// ConnectionRates holds max.connection.creation.rate by listener name, and under "" for the whole broker.
	ConnectionRates map[string]int32
}

// usersAndQuotas reads the first users and the settings of delegation tokens and quotas into b.
// b.Listeners must have been read before.
func (p *brokerParser) usersAndQuotas(b *Broker) {
	b.FirstUsers = p.firstUsers(b.Listeners)
	b.DelegationTokens = DelegationTokens{
		SecretKey:     p.string("delegation.token.secret.key"),
		Expiry:        p.duration("delegation.token.expiry.time.ms"),
		MaxLifetime:   p.duration("delegation.token.max.lifetime.ms"),
		CheckInterval: p.duration("delegation.token.expiry.check.interval.ms"),
	}
	b.Quotas = Quotas{
		Windows:         p.int32("quota.window.num"),
		Window:          time.Duration(p.int32("quota.window.size.seconds")) * time.Second,
		MutationWindows: p.int32("controller.quota.window.num"),
		MutationWindow:  time.Duration(p.int32("controller.quota.window.size.seconds")) * time.Second,
		ConnectionRates: map[string]int32{},
	}
	const option = "max.connection.creation.rate"
	total := p.int32(option)
	if total < math.MaxInt32 {
		b.Quotas.ConnectionRates[""] = total
	}
	for _, l := range b.Listeners {
		v, _ := p.layers.BrokerValue(ListenerPrefix(l.Name) + option)
		if rate, err := strconv.ParseInt(v.Value, 10, 32); err == nil && int32(rate) < total {
			b.Quotas.ConnectionRates[l.Name] = int32(rate)
		}
	}
}

func (p *brokerParser) firstUsers(listeners []Listener) (users []InitialUser) {
	admin := InitialUser{p.string("karst.admin.user"), p.string("karst.admin.password"), true}
	if (admin.Name == "") != (admin.Password == "") {
		p.conflict("karst.admin.user and karst.admin.password (KARST_ADMIN_USER, KARST_ADMIN_PASSWORD) must be set together",
			"karst.admin.user", "karst.admin.password")
	} else if admin.Name != "" {
		users = append(users, admin)
	}
	// The client users are ignored unless a listener uses SASL. Bitnami's compose files often list
	// client users although no listener requires authentication.
	if !slices.ContainsFunc(listeners, func(l Listener) bool { return strings.HasPrefix(l.Protocol, "SASL_") }) {
		return users
	}
	list := func(name string) []string { return SplitList(strings.ReplaceAll(p.string(name), ";", ",")) }
	names, passwords := list("karst.client.users"), list("karst.client.passwords")
	if len(names) != len(passwords) {
		p.conflict("karst.client.passwords (KAFKA_CLIENT_PASSWORDS) must list one password for each user in karst.client.users",
			"karst.client.users", "karst.client.passwords")
		return nil
	}
	for i, name := range names {
		users = append(users, InitialUser{Name: name, Password: passwords[i]})
	}
	return users
}
