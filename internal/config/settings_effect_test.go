package config

import (
	"cmp"
	"go/ast"
	goparser "go/parser"
	"go/token"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"unicode"
)

// nonDefaultValues holds a valid non-default value for the options for which none can be generated.
var nonDefaultValues = map[string]string{
	"authorizer.class.name": "karst", "super.users": "User:admin", "karst.audit.log": "off",
	"cleanup.policy": "compact", "log.cleanup.policy": "compact", "compression.type": "zstd", "message.timestamp.type": "LogAppendTime",
	"log.message.timestamp.type": "LogAppendTime", "karst.durability": "cache", "karst.record.validation": "header",
	"connections.max.reauth.ms": "5",
	"ssl.client.auth":           "required", "sasl.server.callback.handler.class": "org.apache.kafka.common.security.Handler",
	"compression.gzip.level": "3", "compression.lz4.level": "3", "compression.zstd.level": "7",
	"leader.replication.throttled.replicas": "0:1", "follower.replication.throttled.replicas": "0:1",
	"listeners": "PLAINTEXT://127.0.0.1:1234", "advertised.listeners": "PLAINTEXT://example.org:1234",
	"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT", "log.dirs": "/a", "log.dir": "/a", "karst.data": "/a",
	"karst.cluster.tls": "allow",
	"karst.cluster.id":  "4L6g3nShT-eMCtK--X86sw", "karst.http.addr": "127.0.0.1:1", "karst.cluster.addr": "127.0.0.1:1",
	"karst.cluster.advertise": "example.org:1", "karst.gossip.addr": "127.0.0.1:1", "karst.gossip.advertise": "example.org:1",
	"karst.join": "127.0.0.1:1", "karst.log.level": "debug", "karst.log.format": "json", "karst.memory.limit": "1073741824",
	"karst.metrics.compat": "jmx",
	"karst.create.topics":  "orders:6", "karst.disk.reserve": "7%", "max.connections.per.ip.overrides": "127.0.0.1:3", "cordoned.log.dirs": "*",
	"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector", "offsets.topic.compression.codec": "1",
	"share.coordinator.state.topic.compression.codec": "1",
	"log.cleaner.io.max.bytes.per.second":             "1000.0", "segment.jitter.ms": "5", "log.roll.jitter.ms": "5", "log.roll.jitter.hours": "1",
	"broker.id": "5", "node.id": "5", "karst.bootstrap.expect": "3", "karst.cluster.name": "other", "broker.rack": "r",
	"max.compaction.lag.ms": "1000", "log.cleaner.max.compaction.lag.ms": "1000", "default.replication.factor": "2",
	"message.timestamp.before.max.ms": "1000", "log.message.timestamp.before.max.ms": "1000", "log.flush.interval.ms": "7",
	"log.flush.scheduler.interval.ms": "7", "flush.ms": "7",

	"karst.sasl.oauthbearer.shared.users": "User:ann",

	"karst.rest.addr": "127.0.0.1:1", "karst.registry.addr": "127.0.0.1:1", "karst.http.origins": "http://a",
	"confluent.key.subject.name.strategy": "RecordNameStrategy", "karst.schema.validation": "payload",
	"confluent.value.subject.name.strategy": "RecordNameStrategy",

	"karst.store": "s3://acme", "karst.store.endpoint": "http://127.0.0.1:1", "karst.store.credentials": "role",
	"karst.store.sse": "AES256", "local.retention.bytes": "5", "log.local.retention.bytes": "5",
	NotifyURLKey: "https://chat.test/hook", HeartbeatURLKey: "https://watch.test/ping",
	"local.retention.ms": "5", "log.local.retention.ms": "5", "remote.copy.lag.bytes": "5",
	"log.remote.copy.lag.bytes": "5", "remote.copy.lag.ms": "5", "log.remote.copy.lag.ms": "5",
}

// requiredCompanions holds the other settings without which a value is rejected or has no effect.
var requiredCompanions = map[string]map[string]string{
	"listener.security.protocol.map": {"listeners": "OTHER://127.0.0.1:1"},
	"advertised.listeners":           {"listeners": "PLAINTEXT://127.0.0.1:1234"},
	"karst.admin.user":               {"karst.admin.password": "p"},
	"karst.admin.password":           {"karst.admin.user": "u"},
	"karst.client.users":             {"karst.client.passwords": "p", "listeners": "SASL_PLAINTEXT://127.0.0.1:1"},
	"karst.client.passwords":         {"karst.client.users": "u", "listeners": "SASL_PLAINTEXT://127.0.0.1:1"},
	"cordoned.log.dirs":              {"log.dirs": "/a"},
	"karst.cluster.tls.cert":         {"karst.cluster.tls.key": "/k", "karst.cluster.tls.ca": "/c"},
	"karst.cluster.tls.key":          {"karst.cluster.tls.cert": "/k", "karst.cluster.tls.ca": "/c"},
	"karst.cluster.tls":              {"karst.cluster.tls.cert": "/c", "karst.cluster.tls.key": "/k", "karst.cluster.tls.ca": "/c"},
	"karst.cluster.tls.ca":           {"karst.cluster.tls.cert": "/k", "karst.cluster.tls.key": "/c"},
	"segment.index.bytes":            {}, "log.index.size.max.bytes": {},

	"karst.store.access.key": {"karst.store.secret.key": "s"}, "karst.store.secret.key": {"karst.store.access.key": "a"},

	"karst.console.oidc.client.secret": {"karst.console.oidc.client.id": "c"},
	"karst.console.oidc.redirect.url":  {"karst.console.oidc.client.id": "c"},
	"karst.console.oidc.scopes":        {"karst.console.oidc.client.id": "c"},
}

// nonDefaultValue returns a valid value of an option that is not its default.
func nonDefaultValue(t *testing.T, o *Option) string {
	if v, ok := nonDefaultValues[o.Name]; ok {
		return v
	}
	candidates := []string{"true", "false", "/some/file", "0.7"}
	if n, err := strconv.ParseInt(o.Default, 10, 64); err == nil {
		candidates = nil
		for _, c := range []int64{n / 2, n - 1, n + 1, 2 * n, 1_000_000, 2_000_000, 5} {
			if c != n && n != math.MinInt64 {
				candidates = append(candidates, strconv.FormatInt(c, 10))
			}
		}
	}
	candidates = append(candidates, "1000", "3")
	for _, c := range candidates {
		if v, err := o.Canonical(c); err == nil && v != o.Default {
			return v
		}
	}
	t.Errorf("%s: no other value is known", o.Name)
	return ""
}

// Each honoured topic setting changes the typed settings, and so does its broker default.
func TestHonouredTopicSettingsAreParsed(t *testing.T) {
	differs := func(name string, l Layers) {
		var base Layers
		if (strings.Contains(name, "local.") || strings.Contains(name, "remote.")) && name != tieredOption {
			base.Topic = map[string]string{tieredOption: "true"}
			base.Broker = map[string]string{"log.remote.copy.lag.ms": "9"} // with 0, the lag in bytes does not count
			if strings.HasSuffix(name, "lag.ms") {
				base.Broker = nil
			}
			own := l.Topic
			l.Topic, l.Broker = maps.Clone(base.Topic), base.Broker
			maps.Copy(l.Topic, own)
		}
		plain, _ := ParseTopic(base)
		c, err := ParseTopic(l)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			return
		}
		if reflect.DeepEqual(c, plain) {
			t.Errorf("%s is honoured, and makes no difference to the settings of a topic", name)
		}
	}
	for _, o := range Options(ScopeTopic) {
		if o.Treatment != SupportFull || readElsewhere[o.Name] != "" {
			continue
		}
		v := nonDefaultValue(t, &o)
		differs(o.Name, Layers{Topic: map[string]string{o.Name: v}})
		for _, s := range o.Synonyms {
			b, ok := Lookup(ScopeBroker, s)
			if !ok || b.Treatment != SupportFull {
				continue
			}
			if strings.HasSuffix(s, ".hours") || strings.HasSuffix(s, ".minutes") {
				v = "5"
			} else {
				v = nonDefaultValue(t, &b)
			}
			differs("the broker's "+s, Layers{Static: map[string]string{s: v}})
			if b.Update != UpdateReadOnly {
				differs("the cluster's "+s, Layers{ClusterDefault: map[string]string{s: v}})
			}
		}
	}
}

// Each honoured broker setting changes the broker's typed settings, or is a default for topics.
func TestHonouredBrokerSettingsAreParsed(t *testing.T) {
	ofTopics := map[string]bool{}
	for _, o := range Options(ScopeTopic) {
		for _, s := range o.Synonyms {
			ofTopics[s] = true
		}
	}
	for _, o := range Options(ScopeBroker) {
		if o.Treatment != SupportFull || ofTopics[o.Name] || configuresGroups(o.Name) || readElsewhere[o.Name] != "" {
			continue
		}
		static := map[string]string{}
		if perListener(o.Name) || strings.Contains(o.Name, "authentication") {
			static["listeners"] = "SSL://:1,SASL_PLAINTEXT://:2"
		}
		maps.Copy(static, requiredCompanions[o.Name])
		plain, _, err := ParseBroker(static)
		if err != nil && len(static) == 0 {
			t.Fatal(err)
		}
		static[o.Name] = nonDefaultValue(t, &o)
		c, _, err := ParseBroker(static)
		if err != nil {
			t.Errorf("%s=%s: %v", o.Name, static[o.Name], err)
			continue
		}
		if reflect.DeepEqual(c, plain) {
			t.Errorf("%s=%s is honoured, and makes no difference to the settings of the broker", o.Name, static[o.Name])
		}
	}
}

// readElsewhere lists the honoured settings that no typed setting holds, and the code that reads
// each.
var readElsewhere = map[string]string{
	"leader.replication.throttled.rate":       "cluster/replica, from the image",
	"follower.replication.throttled.rate":     "cluster/replica, from the image",
	"auto.leader.rebalance.enable":            "cluster, from the layers",
	"karst.impaired.avoid.enable":             "cluster, from the layers",
	AcceptedFindingsKey:                       "internal/node/kctlapi, from the layers",
	"karst.leader.return.delay.ms":            "cluster, from the layers",
	"leader.imbalance.check.interval.seconds": "cluster, from the layers",
	"controlled.shutdown.enable":              "cluster, from the layers",
	"listener.security.protocol.map":          "the parser of listeners; see TestParseBrokerListeners",
	"producer.id.expiration.ms":               "cluster/replica, from the layers",
	"karst.delete.grace":                      "node, from the layers",
	"karst.json.confluent":                    "internal/console/rest and internal/schema/registry, from the layers",
	"remote.log.delete.on.disable":            "CheckDisablingTiering",
	"remote.log.storage.system.enable":        "internal/node/configload",

	MinReplicationFactorKey: "cluster/controller", MaxTopicPartitionsKey: "cluster/controller",
	ProtectedTopicsKey: "cluster/controller",

	"karst.balance": "cluster/autobalance", "karst.balance.dead.ms": "cluster/autobalance",
	"karst.balance.interval.ms": "cluster/autobalance", "karst.balance.throttle.bytes": "cluster/autobalance",
}

// testedElsewhere lists the honoured settings whose test does not name them, because it uses the
// typed setting or a flag of kctl serve.
var testedElsewhere = map[string]string{
	"cordoned.log.dirs":                             "TestCordonedDirectoriesGetNoNewLogs",
	"karst.bootstrap":                               "TestBootstrapAndJoin",
	"karst.bootstrap.expect":                        "TestBootstrapAndJoin",
	"karst.cluster.addr":                            "TestBootstrapAndJoin",
	"karst.cluster.name":                            "TestMembersWithOtherLabelOrKeyAreIgnored",
	"karst.cluster.tls":                             "TestRollingChangeToSASLSSL",
	"karst.console":                                 "TestPagesRecordsAndChangesAreExposedOnlyAsConfigured",
	"karst.console.records":                         "TestPagesRecordsAndChangesAreExposedOnlyAsConfigured",
	"karst.console.write":                           "TestPagesRecordsAndChangesAreExposedOnlyAsConfigured",
	"karst.findings.interval.ms":                    "TestTimerChecksOnlyWhileActiveAndBacksOffByCost",
	"karst.http.hosts":                              "TestPagesRecordsAndChangesAreExposedOnlyAsConfigured",
	"karst.metrics.public":                          "TestMetricsRequireAuthenticationOnNonLoopbackAddress",
	"karst.cluster.tls.ca":                          "TestInterBrokerTrafficIsProtected",
	"karst.cluster.tls.cert":                        "TestInterBrokerTrafficIsProtected",
	"karst.cluster.tls.key":                         "TestInterBrokerTrafficIsProtected",
	"karst.gossip.addr":                             "TestBootstrapAndJoin",
	"karst.gossip.key.file":                         "TestInterBrokerTrafficIsProtected",
	"karst.import":                                  "TestImportServesWhatKafkaWrote",
	"karst.import.accept.loss":                      "TestImportRejectsMissingPartitions",
	"karst.metadata.stall.ms":                       "TestExceedingStallLimitStopsTheNode",
	"karst.join":                                    "TestBootstrapAndJoin",
	"listener.security.protocol.map":                "TestParseBrokerListeners",
	"log.dir":                                       "TestParseBrokerDirectories",
	"log.cleaner.threads":                           "TestCleanerCompactsDirtyLogsAndSkipsCorruptOnes",
	"log.flush.offset.checkpoint.interval.ms":       "TestCheckpointsAreWrittenWhenTheyChanged",
	"max.incremental.fetch.session.cache.slots":     "TestSessionCacheIsBounded",
	"num.recovery.threads.per.data.dir":             "TestRecoveryConcurrencyIsBounded",
	"offsets.commit.timeout.ms":                     "TestUnreplicatedCommitTimesOut",
	"offsets.load.buffer.size":                      "TestLoadReadsBatchesLargerThanItsBuffer",
	"offsets.retention.check.interval.ms":           "TestGroupIsDeletedWhenItsOffsetsExpire",
	"offsets.retention.minutes":                     "TestGroupIsDeletedWhenItsOffsetsExpire",
	"producer.id.expiration.ms":                     "TestProducersExpireByWallClock",
	"replica.fetch.backoff.ms":                      "TestFetchBackoffGrowsToMaximum",
	"replica.fetch.max.bytes":                       "TestFollowerFetchesUseConfiguredSettings",
	"replica.fetch.min.bytes":                       "TestFollowerFetchesUseConfiguredSettings",
	"replica.fetch.response.max.bytes":              "TestFollowerFetchesUseConfiguredSettings",
	"replica.fetch.wait.max.ms":                     "TestFollowerFetchesUseConfiguredSettings",
	"replica.high.watermark.checkpoint.interval.ms": "TestCheckpointsAreWrittenWhenTheyChanged",
	"replica.lag.time.max.ms":                       "TestLeader",
	"replica.selector.class":                        "TestConsumersReadInTheirRack",
	"replica.socket.timeout.ms":                     "TestFollowerFetchesUseConfiguredSettings",
}

// dynamicUpdateTests maps each dynamic broker setting, except the defaults for topics, to the test
// which checks that a change takes effect at run time.
var dynamicUpdateTests = map[string]string{
	"cordoned.log.dirs":                              "TestDirectoriesAreCordonedAtRunTime",
	"follower.replication.throttled.rate":            "TestThrottledReplicaWaitsAndTheOthersDoNot",
	"karst.delete.grace":                             "TestDeletedTopicExpires",
	"karst.disk.reserve":                             "TestSettingsOfTheBrokerTakeEffect",
	"karst.disk.stall.ms":                            "TestDiskStallLimitIsDynamic",
	"karst.metadata.stall.ms":                        "TestExceedingStallLimitStopsTheNode",
	"karst.flush.interval.ms":                        "TestFlushIntervalIsChangedAtRunTime",
	"karst.replay.bytes.per.second":                  "TestReplayRateLimitIsReportedAndCanBeLifted",
	"karst.page.cache.window.bytes":                  "TestFastestLogIsEvictedFromThePageCacheFirst",
	"leader.replication.throttled.rate":              "TestThrottledReplicaWaitsAndTheOthersDoNot",
	"mirror.replication.throttled.rate":              "TestThrottleLimitsMirroringUntilItIsLifted",
	"log.cleaner.backoff.ms":                         "TestLogCleanerSettingsAreDynamic",
	"log.cleaner.dedupe.buffer.size":                 "TestDedupeBufferLimitsKeysPerCompactionPass",
	"log.cleaner.io.buffer.load.factor":              "TestDedupeBufferLimitsKeysPerCompactionPass",
	"log.cleaner.io.max.bytes.per.second":            "TestCleanerIsThrottled",
	"log.cleaner.threads":                            "TestLogCleanerSettingsAreDynamic",
	"max.connection.creation.rate":                   "TestConnectionRates",
	"max.connections":                                "TestSettingsOfTheBrokerTakeEffect",
	"max.connections.per.ip":                         "TestSettingsOfTheBrokerTakeEffect",
	"max.connections.per.ip.overrides":               "TestSettingsOfTheBrokerTakeEffect",
	"num.recovery.threads.per.data.dir":              "TestDynamicSettingsApplyAfterRestart",
	"producer.id.expiration.ms":                      "TestSettingsOfTheBrokerTakeEffect",
	"replica.alter.log.dirs.io.max.bytes.per.second": "TestMoveRespectsItsRateLimit",
	"transaction.partition.verification.enable":      "TestVerificationOfTransactionsIsSwitchedOff",

	AcceptedFindingsKey:            "TestAcceptedClientErrorsAreShownButRaiseNoAlert",
	"karst.impaired.avoid.enable":  "TestSlowControllerIsOnlyReportedUntilAvoidanceIsEnabled",
	"karst.balance":                "TestAutomaticRebalanceFromThreeBrokersToFive",
	"karst.json.confluent":         "TestTopicOfAnotherRegistryIsAdoptedAfterAnUpgrade",
	"karst.balance.dead.ms":        "TestBalancingSurvivesKillsAndReplacesADeadBroker",
	"karst.balance.interval.ms":    "TestAutomaticRebalanceFromThreeBrokersToFive",
	"karst.balance.throttle.bytes": "TestBalancingSurvivesKillsAndReplacesADeadBroker",

	MinReplicationFactorKey: "TestTopicLimitsApplyToEveryRequest",
	MaxTopicPartitionsKey:   "TestTopicLimitsApplyToEveryRequest",
	ProtectedTopicsKey:      "TestProtectedTopicKeepsItsRecords",

	"karst.backup.interval.ms":                      "TestBackupIntervalAndRetentionChangeAtRunTime",
	"karst.backup.retention.ms":                     "TestBackupIntervalAndRetentionChangeAtRunTime",
	"remote.log.manager.copy.max.bytes.per.second":  "TestUploadRateLimitChangesAtRunTime",
	"remote.log.manager.fetch.max.bytes.per.second": "TestACLsQuotasAndTheRateLimitApplyToArchivedRecords",

	"karst.ssl.key.location":         "TestListenerSecurityChangesAtRunTime",
	"sasl.enabled.mechanisms":        "TestListenerSecurityChangesAtRunTime",
	"sasl.jaas.config":               "TestListenerSecurityChangesAtRunTime",
	"ssl.cipher.suites":              "TestListenerSecurityChangesAtRunTime",
	"ssl.client.auth":                "TestListenerSecurityChangesAtRunTime",
	"ssl.enabled.protocols":          "TestListenerSecurityChangesAtRunTime",
	"ssl.key.password":               "TestListenerSecurityChangesAtRunTime",
	"ssl.keystore.certificate.chain": "TestListenerSecurityChangesAtRunTime",
	"ssl.keystore.key":               "TestListenerSecurityChangesAtRunTime",
	"ssl.keystore.location":          "TestListenerSecurityChangesAtRunTime",
	"ssl.keystore.password":          "TestListenerSecurityChangesAtRunTime",
	"ssl.keystore.type":              "TestListenerSecurityChangesAtRunTime",
	"ssl.truststore.certificates":    "TestListenerSecurityChangesAtRunTime",
	"ssl.truststore.location":        "TestListenerSecurityChangesAtRunTime",
	"ssl.truststore.password":        "TestListenerSecurityChangesAtRunTime",
	"ssl.truststore.type":            "TestListenerSecurityChangesAtRunTime",
}

// Every setting that is documented as dynamic has a test that changes it at run time.
func TestEveryDynamicSettingHasARuntimeTest(t *testing.T) {
	ofTopics := map[string]bool{}
	for _, o := range Options(ScopeTopic) {
		for _, s := range o.Synonyms {
			ofTopics[s] = true
		}
	}
	all, _ := allTestSources(t)
	for _, o := range Options(ScopeBroker) {
		by := dynamicUpdateTests[o.Name]
		if configuresGroups(o.Name) && o.Treatment == SupportFull && o.Update != UpdateReadOnly {
			by = "TestGroupDefaultsChangeAtRunTime" // all are applied through ParseGroup
		}
		switch wanted := o.Treatment == SupportFull && o.Update != UpdateReadOnly && !ofTopics[o.Name]; {
		case wanted && by == "":
			t.Errorf("%s is said to take effect at run time, and no test sees it", o.Name)
		case by != "" && (!wanted || !strings.Contains(all, "\nfunc "+by+"(")):
			t.Errorf("%s is no such setting, or %s is not there", o.Name, by)
		}
	}
}

// Every honoured setting is named by a test outside this package, or is listed with the test of its
// effect.
func TestEveryHonouredSettingHasATest(t *testing.T) {
	all, outside := allTestSources(t)
	words := map[string]bool{}
	for _, w := range strings.FieldsFunc(outside, func(r rune) bool {
		return !strings.ContainsRune(".-_", r) && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}) {
		words[strings.Trim(w, ".")] = true
	}
	for _, o := range table().all {
		if o.Treatment != SupportFull {
			continue
		}
		by := cmp.Or(testedElsewhere[o.Name], testOfGroupOption(o, words))
		switch {
		case by != "" && !strings.Contains(all, "\nfunc "+by+"("):
			t.Errorf("%s was shown by %s, which is not there any more", o.Name, by)
		case !words[o.Name] && by == "":
			t.Errorf("%s is honoured, and no test shows that it does anything", o.Name)
		}
	}
}

// allTestSources returns the text of all tests and test scripts in the repository, and that of
// those outside this package.
func allTestSources(t *testing.T) (all, outside string) {
	t.Helper()
	var own, others strings.Builder
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := d.Name()
		if d.IsDir() {
			if name == "build" || name == "node_modules" || strings.HasPrefix(name, ".") && name != ".." {
				return filepath.SkipDir
			}
			return nil
		}
		script := strings.HasSuffix(name, ".txt") && strings.Contains(path, "testdata")
		if !script && !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		b, err := os.ReadFile(path)
		text := &others
		if filepath.Dir(path) == filepath.Join("../..", "internal", "config") {
			text = &own
		}
		text.Write(b)
		text.WriteByte('\n')
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return own.String() + others.String(), others.String()
}

// unread lists the fields that no other package reads, with the reason.
var unread = map[string]string{
	"Broker.AllowEmpty":           "Broker.CheckEmpty reads it",
	"Replication.UncleanElection": "the controller reads the setting by its name",
	"Broker.ClusterName":          "Together.Name says the same",
}

// A field that no code outside this package reads would be a setting without effect.
func TestEveryTypedSettingIsRead(t *testing.T) {
	read := map[string]bool{}
	root := "../.."
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (d.Name() == "config" || d.Name() == "test" || strings.HasPrefix(d.Name(), ".") && d.Name() != "..") {
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		f, err := goparser.ParseFile(token.NewFileSet(), path, nil, goparser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok {
				read[s.Sel.Name] = true
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var walk func(reflect.Type)
	walk = func(typ reflect.Type) {
		for f := range typ.Fields() {
			if !f.IsExported() {
				continue
			}
			if f.Type.Kind() == reflect.Struct && f.Type.PkgPath() == typ.PkgPath() {
				walk(f.Type)
				continue
			}
			if !read[f.Name] && unread[typ.Name()+"."+f.Name] == "" {
				t.Errorf("nothing reads %s.%s", typ.Name(), f.Name)
			}
		}
	}
	walk(reflect.TypeFor[TopicConfig]())
	walk(reflect.TypeFor[Broker]())
	walk(reflect.TypeFor[GroupConfig]())
}
