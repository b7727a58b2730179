// Package config defines every option of Karst: its name, type, default, valid values, update mode
// and effect. The names, types and units are those of Apache Kafka 4.4, so that a server.properties
// file, a topic's settings and an admin client's requests mean the same here. Karst's own options
// begin with "karst.".
//
// The options are the rows of options.tsv; see Option and Lookup. Layers resolves an option's
// effective value from the settings of a topic or group, the dynamic broker settings, the static
// settings and the default. ParseBroker, ParseTopic and ParseGroup convert the effective values to
// typed structs, and CheckDynamicBrokerSetting, CheckTopic and CheckGroup validate changes.
//
// The package reads no files. Package internal/node/configload reads files, flags and the environment, and
// package broker handles DescribeConfigs.
package config

// Type is how an option's value is written and checked. The numbers are the codes of DescribeConfigs (KIP-569).
type Type int8

// The types in the order of their codes.
const (
	TypeUnknown Type = iota
	TypeBoolean
	TypeString
	TypeInt
	TypeShort
	TypeLong
	TypeDouble
	TypeList
	TypeClass
	TypePassword
)

// String returns Kafka's word for the type, as in the documentation: "INT".
func (t Type) String() string { return typeNames[t] }

var typeNames = [...]string{
	"UNKNOWN", "BOOLEAN", "STRING", "INT", "SHORT", "LONG", "DOUBLE", "LIST", "CLASS", "PASSWORD",
}

// Scope is the kind of resource that an option applies to.
type Scope int8

// The scopes. Broker options serve as the default of topic and group options through Option.Synonyms.
const (
	ScopeTopic Scope = iota + 1
	ScopeBroker
	ScopeGroup
	ScopeClientMetrics // a subscription to the metrics of clients (KIP-714)
)

// String returns the word used in the documentation.
func (s Scope) String() string { return scopeNames[s] }

var scopeNames = [...]string{"", "topic", "broker", "group", "client-metrics"}

// UpdateMode is an option's dynamic update mode: whether, and at which level, it may be changed
// while the broker runs (KIP-226).
type UpdateMode int8

// The update modes.
const (
	UpdateReadOnly    UpdateMode = iota // file, environment or flag only; needs a restart
	UpdatePerBroker                     // for one broker, dynamically
	UpdateClusterWide                   // for one broker or for all, dynamically
	UpdatePerResource                   // for one topic, group or subscription: the resource it belongs to
)

// String returns Kafka's word for the mode.
func (u UpdateMode) String() string { return updateNames[u] }

var updateNames = [...]string{"read-only", "per-broker", "cluster-wide", "per-resource"}

// SupportLevel is the extent to which Karst supports an option.
type SupportLevel int8

const (
	// SupportFull: the option has the same effect as in Kafka.
	SupportFull SupportLevel = iota + 1
	// SupportNotImplemented: the option is validated, stored and listed, but takes effect only once
	// Karst implements the feature that Option.Reason names.
	SupportNotImplemented
	// SupportIgnored: the option is validated, stored and listed, but has no effect; Option.Reason
	// explains why.
	SupportIgnored
	// SupportHidden: a Kafka option without a counterpart here (ZooKeeper, KRaft roles, plug-ins).
	// Accepted in a file without effect, and at run time where Kafka accepts it; not listed, not
	// shown.
	SupportHidden
)

// String returns the word used in the documentation.
func (t SupportLevel) String() string { return treatmentNames[t] }

var treatmentNames = [...]string{"", "honoured", "later", "no effect", "hidden"}

// Unit is the unit of a numeric option. It determines the suffixes that are accepted on input
// ("7d", "512MiB").
type Unit int8

// The units. A value is always stored and returned as a bare number in its option's unit.
const (
	UnitNone Unit = iota
	UnitBytes
	UnitMilliseconds
	UnitSeconds
	UnitMinutes
	UnitHours
)

// Option describes one setting: it is a row of options.tsv. Callers must not modify an Option or
// its slices.
type Option struct {
	Name  string
	Type  Type
	Unit  Unit
	Scope Scope
	// Default is the value when nothing is set anywhere, as DescribeConfigs writes it. Null: there is none.
	Default string
	Null    bool
	// Valid describes the accepted values as Kafka's documentation does, "[0,...]" for example; empty: any of the type.
	Valid  string
	Update UpdateMode
	// Synonyms are the broker options that give a topic or group option its default. For a broker
	// option, they are all names of the same setting in different units, including its own. Within
	// one layer, the first that is set wins.
	Synonyms []string
	// Sensitive values never leave the process: not in DescribeConfigs, logs or reports.
	Sensitive bool
	Treatment SupportLevel
	Reason    string // the missing feature, or why the option has no effect
	Doc       string // one sentence

	check  validator
	carry  CopyPolicy // see CopyPolicyOf
	weaker string     // see Option.DescribeLostGuarantee
}
