package kafkatools

import (
	"strings"
)

// Lists of options that several actions share. Each ends in a space.
const (
	resetTargets nameList = "to-offset to-datetime by-duration to-earliest to-latest shift-by from-file "
	entities     nameList = "entity-type entity-name entity-default topic broker broker-defaults broker-logger user " +
		"user-defaults client client-defaults ip ip-defaults group client-metrics "
	aclResourceOptions nameList = "topic group cluster transactional-id delegation-token user-principal "
	aclEntryOptions    nameList = "allow-principal deny-principal allow-host deny-host producer consumer idempotent "
)

// grammars has an entry for each tool with options. An option that no action lists is accepted for
// compatibility with existing scripts, and never has an effect.
var grammars = map[string]grammar{
	"kafka-topics": {
		actions: []action{
			{
				name: "create", requires: "topic",
				accepts:    "partitions replication-factor replica-assignment config if-not-exists",
				precedence: []nameList{"replica-assignment partitions", "replica-assignment replication-factor"},
			},
			{name: "list", accepts: "topic topic-id exclude-internal"},
			{
				name:    "describe",
				accepts: "topic topic-id if-exists exclude-internal topics-with-overrides " + partitionFilters,
				precedence: []nameList{
					"under-replicated-partitions topics-with-overrides", "unavailable-partitions topics-with-overrides",
					"under-min-isr-partitions topics-with-overrides", "at-min-isr-partitions topics-with-overrides",
				},
			},
			{
				name: "alter", requires: "topic partitions", accepts: "replica-assignment if-exists exclude-internal",
				rejects: "topic-id config delete-config replication-factor",
				advice: "--alter only adds partitions; use kafka-configs to change settings, or " +
					"kafka-reassign-partitions to change the replication factor",
			},
			{
				name: "delete", requires: "topic", accepts: "if-exists exclude-internal",
				destructive: always, tolerates: "partition-size-limit-per-response",
				advice: "--delete removes whole topics; kafka-configs --alter --delete-config removes a setting",
			},
		},
		repeatable:   "config",
		singleValued: "topic",
		precedence:   []nameList{"topic-id topic"},
	},
	"kafka-configs": {
		actions: []action{
			{name: "alter", accepts: entities + "add-config add-config-file delete-config"},
			{name: "describe", accepts: entities + "all"},
		},
		repeatable: entities + "add-config delete-config",
	},
	"kafka-consumer-groups": groupOptions{
		deleted: "topic", reset: "topic|all-topics", harmless: "execute export all-topics",
	}.grammar(action{name: "validate-regex"}),
	"kafka-share-groups": groupOptions{deleted: "topic", reset: "topic|all-topics", harmless: "execute export"}.grammar(),
	"kafka-streams-groups": groupOptions{
		deleted: "all-input-topics|input-topic", reset: "all-input-topics|input-topic", harmless: "export",
		internal: "delete-internal-topic delete-all-internal-topics",
	}.grammar(),
	"kafka-groups": {actions: []action{{name: "list", accepts: "group-type protocol consumer share streams"}}},
	"kafka-streams-application-reset": {
		actions: []action{{
			requires:    "application-id",
			accepts:     resetTargets + "input-topics intermediate-topics internal-topics dry-run force",
			destructive: func(a *toolCall) bool { return !a.has("dry-run") }, tolerates: resetTargets,
		}},
		repeatable: "input-topics intermediate-topics internal-topics",
		dependsOn:  dependentOptions("input-topics", resetTargets),
	},
	"kafka-console-producer": {
		actions: []action{{
			requires: "topic",
			accepts: "broker-list reader-property property reader-config line-reader producer-property " +
				"command-property request-required-acks compression-codec sync timeout",
		}},
		repeatable: "reader-property property producer-property command-property",
		precedence: []nameList{"bootstrap-server broker-list"},
	},
	"kafka-console-consumer": {
		actions: []action{{
			requires: "topic|include|whitelist", rejects: "include whitelist",
			accepts: "partition offset from-beginning max-messages timeout-ms group isolation-level formatter " +
				"formatter-property property formatter-config consumer-property command-property " +
				"key-deserializer value-deserializer skip-message-on-error",
		}},
		repeatable: "formatter-property property consumer-property command-property",
		precedence: []nameList{
			"topic include whitelist", "partition include whitelist", "partition group", "offset from-beginning",
		},
		dependsOn: dependentOptions("partition", "offset"),
	},
	"kafka-get-offsets": {
		actions:    []action{{accepts: "broker-list topic partitions topic-partitions time exclude-internal-topics"}},
		precedence: []nameList{"bootstrap-server broker-list"},
	},
	"kafka-delete-records": {actions: []action{{requires: "offset-json-file", destructive: always}}},
	"kafka-log-dirs":       {actions: []action{{requires: "bootstrap-server", accepts: "describe topic-list broker-list"}}},
	"kafka-reassign-partitions": {actions: []action{
		{name: "generate", requires: "topics-to-move-json-file broker-list", accepts: "disable-rack-aware"},
		{
			name: "execute", requires: "reassignment-json-file",
			accepts: "additional throttle replica-alter-log-dirs-throttle disallow-replication-factor-change timeout",
		},
		{name: "verify", requires: "reassignment-json-file", accepts: "preserve-throttles"},
		{name: "cancel", requires: "reassignment-json-file", accepts: "preserve-throttles"},
		{name: "list"},
	}},
	"kafka-leader-election": {
		actions: []action{{
			requires: "election-type topic|all-topic-partitions|path-to-json-file", accepts: "partition",
			destructive: func(a *toolCall) bool { return strings.EqualFold(a.value("election-type"), "unclean") },
		}},
		dependsOn: dependentOptions("topic", "partition"),
	},
	"kafka-acls": {
		actions: []action{
			{name: "list", accepts: aclResourceOptions + "resource-pattern-type principal", rejects: aclEntryOptions},
			{
				name: "add", requires: "allow-principal|deny-principal", rejects: "principal idempotent",
				accepts: aclResourceOptions + aclEntryOptions + "operation resource-pattern-type force",
			},
			{
				name: "remove", accepts: aclResourceOptions + aclEntryOptions + "operation resource-pattern-type force",
				destructive: always, tolerates: "operation",
			},
		},
		repeatable: aclResourceOptions + aclEntryOptions + "operation principal",
		dependsOn: map[string]nameList{
			"idempotent": "producer", "allow-host": "allow-principal", "deny-host": "deny-principal",
			"operation": "allow-principal deny-principal",
		},
	},
	"kafka-delegation-tokens": {
		actions: []action{
			{name: "create", requires: "max-life-time-period", accepts: "owner-principal renewer-principal"},
			{name: "renew", requires: "hmac renew-time-period"},
			{name: "expire", requires: "hmac expiry-time-period", destructive: always, tolerates: "renewer-principal"},
			{name: "describe", accepts: "owner-principal"},
		},
		repeatable: "owner-principal renewer-principal",
	},
	"kafka-transactions": {
		byOperand: true,
		actions: []action{
			{name: "list", accepts: "duration-filter transactional-id-pattern"},
			{name: "describe", requires: "transactional-id|transactionalId"},
			{name: "describe-producers", requires: "topic partition", accepts: "broker-id"},
			{name: "find-hanging", requires: "topic|broker-id", accepts: "partition max-transaction-timeout"},
			{
				name: "abort", requires: "topic partition start-offset|producer-id",
				accepts:     "producer-epoch coordinator-epoch",
				destructive: always, tolerates: "producer-id producer-epoch coordinator-epoch",
			},
			{name: "forceTerminateTransaction", requires: "transactional-id|transactionalId", destructive: always},
		},
		precedence: []nameList{"transactional-id transactionalId", "start-offset producer-id"},
		dependsOn:  dependentOptions("producer-id", "producer-epoch coordinator-epoch"),
	},
	"kafka-features": {
		byOperand: true,
		actions: []action{
			{name: "describe", accepts: "node-id"},
			{name: "upgrade", accepts: "feature metadata release-version dry-run"},
			{name: "downgrade", accepts: "feature metadata release-version unsafe dry-run"},
			{name: "disable", accepts: "feature unsafe dry-run"},
		},
		repeatable: "feature",
		precedence: []nameList{"release-version metadata"},
	},
	"kafka-metadata-quorum": {
		byOperand: true,
		actions: []action{
			{name: "describe", requires: "status|replication", accepts: "human-readable", rejects: "replication"},
			{name: "add-controller"},
			{name: "remove-controller"},
		},
		precedence: []nameList{"status replication"},
		dependsOn:  dependentOptions("replication", "human-readable"),
	},
	"kafka-cluster": {
		byOperand: true,
		actions: []action{
			{name: "cluster-id", accepts: "config"},
			{name: "list-endpoints", accepts: "config include-fenced-brokers"},
			{name: "api-versions", accepts: "config"},
			{name: "unregister", requires: "id", accepts: "config", destructive: always},
			{name: "unregister-controller", accepts: "config id"},
		},
		precedence: []nameList{"command-config config"},
	},
	"kafka-broker-api-versions": {actions: []action{{}}},
	"kafka-cluster-mirrors": {
		actions: []action{
			{name: "create", requires: "mirror mirror-config", rejects: "topics"},
			{name: "start", requires: "mirror topics"},
			{name: "stop", requires: "mirror topics", destructive: always, tolerates: "json"},
			{name: "pause", requires: "mirror topics"},
			{name: "resume", requires: "mirror topics"},
			{name: "recover", requires: "mirror topics"},
			{name: "delete", requires: "mirror", destructive: always, tolerates: "json"},
			{name: "list", rejects: "topics"},
			{name: "describe", accepts: "mirror failed json", rejects: "topics"},
		},
		repeatable: "topics",
	},
	"kafka-dump-log": {
		actions: []action{{
			requires: "files",
			accepts:  "deep-iteration print-data-log skip-record-metadata offsets-decoder max-bytes index-sanity-check",
		}},
		repeatable: "files",
	},
	"kafka-storage": {
		byOperand: true,
		actions: []action{
			{name: "random-uuid"},
			{name: "info", requires: "config"},
			{
				name: "format", requires: "config",
				accepts: "cluster-id ignore-formatted standalone initial-controllers add-scram",
			},
		},
		repeatable: "add-scram",
	},
	"kafka-server-start": {actions: []action{{accepts: "override daemon"}}, repeatable: "override"},
	"kafka-server-stop":  {actions: []action{{accepts: "node-id process-role"}}},
	"kafka-producer-perf-test": {
		actions: []action{{
			requires: "topic num-records throughput record-size|payload-file|payload-monotonic",
			accepts: "payload-delimiter command-property producer-props transactional-id transaction-duration-ms " +
				"warmup-records reporting-interval",
		}},
		repeatable: "command-property producer-props",
		dependsOn:  dependentOptions("payload-file", "payload-delimiter"),
	},
	"kafka-consumer-perf-test": {
		actions: []action{{
			requires: "topic|include num-records|messages", rejects: "include",
			accepts: "broker-list group from-latest fetch-size timeout show-detailed-stats reporting-interval " +
				"hide-header command-property",
		}},
		repeatable: "command-property",
		precedence: []nameList{"bootstrap-server broker-list", "topic include", "num-records messages"},
		dependsOn:  dependentOptions("show-detailed-stats", "reporting-interval"),
	},
	"kafka-e2e-latency": {actions: []action{{accepts: "topic num-records producer-acks record-size"}}},
}

// groupOptions are the options in which the tools for groups differ.
type groupOptions struct {
	deleted, reset nameList // select the topics for --delete-offsets and for --reset-offsets
	internal       nameList // options that delete internal topics
	harmless       nameList // options that a deletion tolerates
}

func (o groupOptions) grammar(more ...action) grammar {
	return grammar{
		actions: append([]action{
			{name: "list", accepts: "timeout state type"},
			{name: "describe", requires: "group|all-groups", accepts: "timeout offsets members state verbose"},
			{
				name: "reset-offsets", requires: "group|all-groups from-file|" + o.reset,
				accepts:     resetTargets + "to-current timeout dry-run execute export " + o.internal,
				destructive: func(a *toolCall) bool { return a.has("execute") }, tolerates: o.reset,
			},
			{
				name: "delete", requires: "group|all-groups", accepts: "timeout " + o.internal,
				destructive: always, tolerates: o.harmless,
				advice: "--delete removes whole groups; --delete-offsets removes a group's offsets for a topic",
			},
			{
				name: "delete-offsets", requires: "group|all-groups " + o.deleted, accepts: "timeout",
				destructive: always, tolerates: o.harmless + " all-topics",
			},
		}, more...),
		repeatable: "group topic input-topic delete-internal-topic",
		precedence: []nameList{
			"all-groups group", "state members offsets", "execute dry-run", "from-file " + o.reset,
			"delete-all-internal-topics delete-internal-topic",
		},
	}
}

func dependentOptions(option, dependents nameList) map[string]nameList {
	all := map[string]nameList{}
	for _, dependent := range dependents.list() {
		all[dependent] = option
	}
	return all
}
