package config

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Some protections, such as ACLs or encryption, are off unless a setting has a value. They are
// therefore also off if that value was lost, for example in a template whose variable was not set,
// or in a Secret that nobody has filled in. So such a setting is never silently accepted if it is
// present but empty. Both startup and dynamic changes call CheckEmptySetting, and karst.allow.empty
// permits an empty value.
//
// This check is not part of each option's valid values, because other settings determine whether an
// empty value turns anything off, and because an empty environment variable never becomes a
// setting. Settings that are not listed here either allow less when they are empty, or are rejected
// for another reason.
//
// Removing a setting can also turn a protection off. Commands call DescribeRemovalRisk before they
// remove one.

// protection is a safeguard that is turned off if its setting is empty or removed.
type protection struct {
	// effect describes the consequence. It is empty if the option has several levels of protection,
	// which Option.DescribeLostGuarantee then describes.
	effect string
	// isOff reports whether an empty value has that effect, given the broker's other settings. It
	// is nil if only a removal matters.
	isOff func(*Broker) bool
}

var (
	trustedCAs = protection{
		"client certificates signed by any CA that the system trusts are accepted",
		anyTLS((*TLS).AcceptsAnyCA),
	}
	securedListeners = protection{
		"clients connect without TLS or authentication",
		func(b *Broker) bool { return len(b.Security) == 0 },
	}
	providerAllowList = protection{
		"the config provider can read any file or environment variable",
		always,
	}
)

// protections is indexed by the setting's name, without the prefix of a listener or a config
// provider. The entry of a topic setting also covers the broker defaults for it.
var protections = map[string]protection{
	"authorizer.class.name": {"ACLs are not enforced", func(b *Broker) bool {
		return b.AuthenticatesClients() || len(b.Authorization.SuperUsers) > 0 || b.Authorization.AllowIfNoACL
	}},
	"listeners":                      securedListeners,
	"listener.security.protocol.map": securedListeners,
	"ssl.client.auth": {
		"client certificates are not required", anyTLS(func(t *TLS) bool { return t.ClientAuth == "none" }),
	},
	"ssl.principal.mapping.rules": {
		"the full certificate subject is used as the user name, and Deny ACLs for mapped names do not apply",
		anyTLS(func(t *TLS) bool { return t.ClientAuth != "none" }),
	},
	"sasl.enabled.mechanisms":     {"PLAIN and SCRAM are enabled", anySASL},
	"connections.max.reauth.ms":   {"connections never have to re-authenticate", anySASL},
	"ssl.truststore.location":     trustedCAs,
	"ssl.truststore.certificates": trustedCAs,
	"karst.ssl.crl.location": {
		"revoked client certificates are accepted",
		anyTLS(func(t *TLS) bool { return t.ClientAuth != "none" && t.CRL == "" }),
	},
	"karst.cluster.tls.cert": {"brokers communicate with each other without TLS", func(b *Broker) bool {
		return b.Cluster.Enabled && b.Cluster.TLS != ClusterTLSOff
	}},
	"karst.cluster.tls.crl": {"revoked broker certificates are accepted", func(b *Broker) bool {
		return b.Cluster.TLSCert != ""
	}},
	"karst.gossip.key.file": {"gossip is not encrypted", func(b *Broker) bool { return b.Cluster.Enabled }},
	"karst.store.key":       {"Karst does not encrypt the data in the object store", hasStore},
	"karst.store.sse": {"server-side encryption is not requested from the object store", func(b *Broker) bool {
		return strings.HasPrefix(b.Store.URL, "s3:")
	}},
	groupsClaimOption:                        {"Deny ACLs for user groups do not apply", (*Broker).acceptsTokens},
	"karst.http.passwords":                   {"the HTTP ports accept passwords", (*Broker).AuthenticatesClients},
	"karst.sasl.oauthbearer.max.lifetime.ms": {"OAuth tokens with any lifetime are accepted", (*Broker).acceptsTokens},
	"karst.sasl.oauthbearer.truststore.location": {
		"the OAuth issuer's certificate can be signed by any CA that the system trusts", (*Broker).acceptsTokens,
	},
	"karst.backup":            {"no backups are made", hasStore},
	NotifyURLKey:              {"no alerts are sent", always},
	HeartbeatURLKey:           {"no monitoring heartbeat is sent", always},
	"param.allowed.paths":     providerAllowList,
	"param.allowlist.pattern": providerAllowList,

	MinReplicationFactorKey: {"topics can have any replication factor", always},
	MaxTopicPartitionsKey:   {"topics can have any number of partitions", always},
	ProtectedTopicsKey:      {"no topic is protected from deletion", always},

	"min.insync.replicas":            {},
	"unclean.leader.election.enable": {},
	"karst.durability":               {},
	"flush.messages":                 {},
	"flush.ms":                       {},
	"karst.record.validation":        {},
	"cleanup.policy":                 {effect: "retention will also delete the latest value of each key"},

	"karst.backup.retention.ms": {effect: "backups are deleted sooner"},
	"karst.backup.interval.ms":  {effect: "more records can be lost in a disaster"},

	"confluent.key.schema.validation":   {effect: "keys without a schema are accepted"},
	"confluent.value.schema.validation": {effect: "values without a schema are accepted"},
	"karst.schema.validation":           {effect: "records that do not match their schema are accepted"},

	"max.connections":              {effect: "clients can open more connections"},
	"max.connections.per.ip":       {effect: "a single IP address can open more connections"},
	"max.connection.creation.rate": {effect: "clients can connect at any rate"},

	"errors.deadletterqueue.topic.name":         {effect: "discarded records are not written to a dead-letter topic"},
	"errors.deadletterqueue.copy.record.enable": {effect: "dead-letter records do not include the original key and value"},
}

func always(*Broker) bool { return true }

func hasStore(b *Broker) bool { return b.Store.URL != "" }

func anySASL(b *Broker) bool {
	return b.anySecureListener(func(l ListenerSecurity) bool { return l.SASL != nil })
}

func anyTLS(holds func(*TLS) bool) func(*Broker) bool {
	return func(b *Broker) bool {
		return b.anySecureListener(func(l ListenerSecurity) bool { return l.TLS != nil && holds(l.TLS) })
	}
}

// CheckEmptySetting checks a setting for which source has given an empty value. If that turns a
// protection off, it returns the effect and the fix.
func (b *Broker) CheckEmptySetting(name, source string) (problem ProblematicSetting, found bool) {
	option, concerned := name, *b
	if prefix, base, ok := CutListenerPrefix(name); ok {
		option, concerned.Security = base, nil
		for listener, sec := range b.Security {
			if ListenerPrefix(listener) == prefix {
				putInMap(&concerned.Security, listener, sec)
			}
		}
	} else if ofProvider, ok := strings.CutPrefix(name, "config.providers."); ok {
		_, option, _ = strings.Cut(ofProvider, ".")
	}
	p := protections[option]
	if p.isOff == nil || !p.isOff(&concerned) || slices.Contains(b.AllowEmpty, name) {
		return ProblematicSetting{}, false
	}
	return ProblematicSetting{
		Name: name, Reason: "the value from " + source + " is empty, which means that " + p.effect,
		Fix: "set a value. If you want this behavior, remove the setting or set karst.allow.empty=" +
			strings.Join(append(slices.Clip(b.AllowEmpty), name), ","),
	}, true
}

// ProtectiveTopicSettings returns the names of the topic settings that protect something, sorted.
func ProtectiveTopicSettings() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(protections)), func(name string) bool {
		_, ofTopics := find(ScopeTopic, name)
		return !ofTopics
	})
}

// IsProtectiveSetting reports whether the removal of a setting can weaken a protection.
func IsProtectiveSetting(s Scope, name string) bool {
	_, _, protects := protectionOf(s, name)
	return protects
}

// protectionOf returns the protection that a setting controls, and the option through which the
// setting takes effect.
func protectionOf(s Scope, name string) (_ protection, _ Option, protects bool) {
	for _, ofTopics := range ProtectiveTopicSettings() {
		if o := mustFind(ScopeTopic, ofTopics); s == ScopeBroker && slices.Contains(o.Synonyms, name) {
			return protections[ofTopics], *o, true
		}
	}
	o, known := Lookup(s, name)
	p, protects := protections[o.tableName()]
	return p, o, known && protects
}

// DescribeRemovalRisk compares a setting before and after its removal. It returns a clause such as
// "changes it from 2 to 1, so ...", or "" if no protection gets weaker.
func DescribeRemovalRisk(s Scope, name string, was, is Layers) string {
	p, o, protects := protectionOf(s, name)
	if !protects {
		return ""
	}
	before, _, _ := was.effectiveValue(&o)
	after, _, _ := is.effectiveValue(&o)
	weaker := after != before && after == o.Default
	switch {
	case p.effect == "":
		p.effect = o.DescribeLostGuarantee(after, before)
		weaker = p.effect != ""
	case o.Name == "cleanup.policy":
		weaker = strings.Contains(after, "delete") && !strings.Contains(before, "delete")
	case name == "karst.backup.retention.ms":
		weaker = is.BrokerInt(name) < was.BrokerInt(name)
	case name == "karst.backup.interval.ms": // 0 is never
		weaker = was.BrokerInt(name) > 0 && (is.BrokerInt(name) == 0 || is.BrokerInt(name) > was.BrokerInt(name))
	case o.tableName() == "ssl.client.auth":
		weaker = before == "required" && after != before
	}
	if !weaker {
		return ""
	}
	return "changes it from " + cmp.Or(before, "no value") + " to " + cmp.Or(after, "no value") + ", so " + p.effect
}
