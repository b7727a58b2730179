package config

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// ResolveBroker is like ParseBroker, but dynamic settings override the static ones. Listeners,
// directories and other read-only settings come only from l.Static.
func ResolveBroker(l Layers) (*Broker, []Warning, error) {
	p := &brokerParser{layers: &l, scope: ScopeBroker}
	p.checkAll(l.Static)
	if p.err != nil { // continuing would report follow-up errors
		return nil, nil, errors.Join(p.errs...)
	}
	p.rejectJavaPlugins()
	b := &Broker{
		NodeID:        p.nodeID(),
		Rack:          p.string("broker.rack"),
		ClusterName:   p.string("karst.cluster.name"),
		ClusterID:     p.string("karst.cluster.id"),
		PublicMetrics: p.bool("karst.metrics.public"),
		Console:       p.bool("karst.console"),

		ConsoleRecords: p.bool("karst.console.records"),
		ConsoleWrite:   p.bool("karst.console.write"),
		HTTPHosts:      p.list("karst.http.hosts"),
		RegistryTopic:  p.string("karst.registry.topic"),
		AllowEmpty:     p.list("karst.allow.empty"),

		Data:         p.string("karst.data"),
		Import:       p.bool("karst.import"),
		AcceptLoss:   p.bool("karst.import.accept.loss"),
		Network:      p.network(),
		Topics:       p.topics(),
		Storage:      p.storage(),
		Fetch:        p.fetch(),
		ReplicaFetch: p.replicaFetch(),
		Groups:       p.groups(),
		Share:        p.share(),
		Transactions: p.transactions(),
		Process:      p.process(),
		Metrics:      p.parser.metrics(),
		Notify:       p.notify(),
	}
	p.warnOfGroupDefaults()
	p.warnOfZeros()
	b.Authorization = p.authorization()
	p.directories(b)
	p.listeners(b)
	p.listenerSecurity(b)
	p.http(b)
	p.usersAndQuotas(b)
	b.Mirror = p.mirror()
	b.Store, b.Archive = p.store(), p.archive()
	b.Cluster = p.cluster(b.Listeners)
	var err error
	b.InitialTopics, err = ParseInitialTopics(p.string("karst.create.topics"))
	p.fail(err)
	p.checkTopicDefaults(&l)
	if p.err != nil {
		return nil, nil, errors.Join(p.errs...)
	}
	return b, p.warnings, nil
}

// brokerParser parses a broker's settings, and collects warnings as well as errors.
type brokerParser struct {
	parser
	warnings []Warning
}

func (p *brokerParser) warn(text string, names ...string) {
	p.warnings = append(p.warnings, Warning{Names: names, Text: text})
}

func (p *brokerParser) conflict(reason string, names ...string) {
	p.fail(&ConflictError{Names: names, Reason: reason})
}

// checkAll checks every known option that is set, whether or not something reads it.
func (p *brokerParser) checkAll(static map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(static)) {
		o, ok := Lookup(ScopeBroker, name)
		if ok && o.Treatment != SupportHidden {
			p.fail(o.Check(static[name]))
		}
	}
}

// checkTopicDefaults validates the topic defaults that result from the static settings.
func (p *brokerParser) checkTopicDefaults(l *Layers) {
	_, err := ParseTopic(Layers{Broker: l.Broker, ClusterDefault: l.ClusterDefault, Static: l.Static})
	p.fail(err)
	p.fail(CheckArchiveDefaults(Layers{Static: l.Static}))
}

// kafkaAuthorizers are the class names that turn the built-in authorizer on.
var kafkaAuthorizers = []string{
	"", "karst",
	"org.apache.kafka.metadata.authorizer.StandardAuthorizer",
	"kafka.security.authorizer.AclAuthorizer",
	"kafka.security.auth.SimpleAclAuthorizer",
}

// rejectJavaPlugins rejects settings that name a Java plug-in, such as an authorizer. Karst cannot
// run the class, and ignoring it would silently drop the rules that it enforces.
func (p *brokerParser) rejectJavaPlugins() {
	authorizer := p.string("authorizer.class.name")
	if !slices.Contains(kafkaAuthorizers, authorizer) {
		p.conflict("authorizer.class.name: Karst cannot run the Java class "+authorizer+", so its rules would "+
			"not be enforced; remove the setting, or set it to karst to use the built-in authorizer", "authorizer.class.name")
	}
	const builder = "principal.builder.class"
	if v := p.string(builder); v != p.option(builder).Default {
		p.conflict(builder+": Karst cannot run the Java class "+v+", and ignoring the setting would change the "+
			"principal names of clients", builder)
	}
	const handler = "sasl.server.callback.handler.class"
	if v := p.string(handler); v != "" && !strings.HasPrefix(v, "org.apache.kafka.common.security.") {
		p.conflict(handler+": Karst cannot run the Java class "+v+", and ignoring the setting would change which "+
			"clients can authenticate", handler)
	}
	const selector = "replica.selector.class"
	if v := p.string(selector); v != "" && v != "org.apache.kafka.common.replica.RackAwareReplicaSelector" {
		p.conflict(selector+": Karst cannot run the Java class "+v+"; use Kafka's RackAwareReplicaSelector", selector)
	}
}

// nodeID reads node.id and its old name broker.id, which must agree.
func (p *brokerParser) nodeID() int32 {
	id, old := p.int32("node.id"), p.int32("broker.id")
	switch {
	case !p.isSet("node.id"):
		return max(-1, old)
	case p.isSet("broker.id") && old != id:
		p.conflict("node.id and broker.id are synonyms and must have the same value", "node.id", "broker.id")
	}
	return id
}

func (p *brokerParser) network() Network {
	n := Network{
		MaxRequestBytes:       p.int32("socket.request.max.bytes"),
		QueuedMaxRequestBytes: p.int64("queued.max.request.bytes"),
		MaxConnections:        p.int32("max.connections"),
		MaxConnectionsPerIP:   p.maxConnectionsPerIP(),
		IdleTimeout:           p.duration("connections.max.idle.ms"),
	}
	if n.IdleTimeout < 0 {
		n.IdleTimeout = century
	}
	const overrides = overridesOption
	var err error
	if n.PerIPOverrides, err = parseOverrides(p.string(overrides)); err != nil {
		p.fail(&ValueError{Name: overrides, Value: p.string(overrides), Reason: "Expected host:count,host:count,..."})
	}
	return n
}

// parseOverrides reads host:count pairs; an IPv6 address needs no brackets, since the count follows the last colon.
func parseOverrides(v string) (map[string]int32, error) {
	var out map[string]int32
	for _, e := range SplitList(v) {
		i := strings.LastIndexByte(e, ':')
		if i <= 0 {
			return nil, errUnit
		}
		n, err := strconv.ParseInt(strings.TrimSpace(e[i+1:]), 10, 32)
		if err != nil || n < 0 {
			return nil, errUnit
		}
		if out == nil {
			out = map[string]int32{}
		}
		out[strings.Trim(strings.TrimSpace(e[:i]), "[]")] = int32(n)
	}
	return out, nil
}

func (p *brokerParser) topics() Topics {
	t := Topics{
		AutoCreate:            p.bool("auto.create.topics.enable"),
		NumPartitions:         p.int32("num.partitions"),
		DeleteEnable:          p.bool("delete.topic.enable"),
		MaxDescribePartitions: p.int32("max.request.partition.size.limit"),
	}
	const factor = "default.replication.factor"
	if p.isSet(factor) {
		n := p.int32(factor)
		if n < 1 || n > 1<<15-1 {
			p.fail(&ValueError{Name: factor, Value: p.string(factor), Reason: "Value must be at least 1"})
		}
		t.ReplicationFactor = int16(n)
	}
	return t
}

func (p *brokerParser) storage() Storage {
	s := Storage{
		RetentionCheckInterval: p.duration("log.retention.check.interval.ms"),
		FlushInterval:          p.duration("karst.flush.interval.ms"),
		RecoveryPointInterval:  p.duration("log.flush.offset.checkpoint.interval.ms"),
		HighWatermarkInterval:  p.duration("replica.high.watermark.checkpoint.interval.ms"),
		RecoveryThreads:        int(p.int32("num.recovery.threads.per.data.dir")),
		DiskStall:              p.duration("karst.disk.stall.ms"),
		MetadataStall:          p.duration("karst.metadata.stall.ms"),
	}
	s.PageWindow = p.int64("karst.page.cache.window.bytes")
	s.ReplayBytesPerSecond = p.int64("karst.replay.bytes.per.second")
	s.Cordoned = p.list("cordoned.log.dirs")
	s.MoveBytesPerSecond = p.int64("replica.alter.log.dirs.io.max.bytes.per.second")
	s.Cleaner = Cleaner{
		Enable:         p.bool("log.cleaner.enable"),
		Threads:        int(p.int32("log.cleaner.threads")),
		DedupeBytes:    p.int64("log.cleaner.dedupe.buffer.size"),
		LoadFactor:     p.float("log.cleaner.io.buffer.load.factor"),
		BytesPerSecond: p.float("log.cleaner.io.max.bytes.per.second"),
		Backoff:        p.duration("log.cleaner.backoff.ms"),
	}
	s.ScrubInterval, s.ScrubBytesPerSecond = p.duration("karst.scrub.interval.ms"), p.int64("karst.scrub.bytes.per.second")
	s.DiskReserve, _ = ParseDiskReserve(p.string("karst.disk.reserve")) // checked already
	return s
}

func (p *brokerParser) fetch() Fetch {
	return Fetch{
		MaxBytes:     p.int32("fetch.max.bytes"),
		SessionSlots: int(cmp.Or(p.int32("max.incremental.fetch.session.cache.slots"), -1)),
	}
}

func (p *brokerParser) replicaFetch() ReplicaFetch {
	return ReplicaFetch{
		MaxLag:           p.duration("replica.lag.time.max.ms"),
		MaxWait:          p.duration("replica.fetch.wait.max.ms"),
		MinBytes:         p.int32("replica.fetch.min.bytes"),
		MaxBytes:         p.int32("replica.fetch.max.bytes"),
		MaxResponseBytes: p.int32("replica.fetch.response.max.bytes"),
		Backoff:          p.duration("replica.fetch.backoff.ms"),
		Timeout:          p.duration("replica.socket.timeout.ms"),
		RackAware:        p.string("replica.selector.class") != "",
	}
}

func (p *brokerParser) transactions() Transactions {
	return Transactions{
		MaxTimeout:     p.duration("transaction.max.timeout.ms"),
		AbortInterval:  p.duration("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
		Expiry:         p.duration("transactional.id.expiration.ms"),
		ExpireInterval: p.duration("transaction.remove.expired.transaction.cleanup.interval.ms"),
		Verify:         p.bool("transaction.partition.verification.enable"),
	}
}

// minSegmentBytes is the minimum of a topic's segment.bytes; the setting for the offsets topic may be less.
const minSegmentBytes = 1 << 20

func (p *brokerParser) groups() Groups {
	g := Groups{
		MinSession:       p.duration("group.min.session.timeout.ms"),
		MaxSession:       p.duration("group.max.session.timeout.ms"),
		InitialDelay:     p.duration("group.initial.rebalance.delay.ms"),
		MaxSize:          int(p.int32("group.max.size")),
		MaxMetadataBytes: int(p.int32("offset.metadata.max.bytes")),
		Retention:        p.duration("offsets.retention.minutes"),
		RetentionCheck:   p.duration("offsets.retention.check.interval.ms"),
		CommitTimeout:    p.duration("offsets.commit.timeout.ms"),
		LoadBufferBytes:  int(p.int32("offsets.load.buffer.size")),
		Partitions:       p.int32("offsets.topic.num.partitions"),
		SegmentBytes:     max(p.int32("offsets.topic.segment.bytes"), minSegmentBytes),

		NewPartitionsFromStart: p.bool("karst.group.new.partitions.from.start"),
	}
	const codec, factor = "offsets.topic.compression.codec", "offsets.topic.replication.factor"
	n := p.int32(codec)
	if n < 0 || n > 4 {
		p.fail(&ValueError{Name: codec, Value: p.string(codec), Reason: "Expected 0 (none), 1 (gzip), 2 (snappy), " +
			"3 (lz4) or 4 (zstd)"})
	}
	g.Codec = int8(n)
	g.ReplicationFactor = int16(min(p.int32(factor), 1<<15-1))
	if g.MinSession > g.MaxSession {
		p.conflict("group.min.session.timeout.ms is larger than group.max.session.timeout.ms, so no consumer could "+
			"join a group",
			"group.min.session.timeout.ms", "group.max.session.timeout.ms")
	}
	return g
}

func (p *brokerParser) process() Process {
	c := Process{LogLevel: p.string("karst.log.level"), LogFormat: p.string("karst.log.format")}
	if v := p.string("karst.memory.limit"); v != "" && v != "auto" {
		c.MemoryLimit, _ = ParseBytes(v) // checked already
	}
	return c
}

// The default ports for traffic between the brokers of a cluster. They are opened on the host of
// the first listener.
const (
	DefaultClusterPort = 9093
	DefaultGossipPort  = 7946
)

// cluster reads the cluster settings.
func (p *brokerParser) cluster(listeners []Listener) Cluster {
	t := Cluster{
		Name:             p.string("karst.cluster.name"),
		ClusterAddr:      p.string("karst.cluster.addr"),
		ClusterAdvertise: p.string("karst.cluster.advertise"),
		GossipAddr:       p.string("karst.gossip.addr"),
		GossipAdvertise:  p.string("karst.gossip.advertise"),
		GossipKeyFile:    p.string("karst.gossip.key.file"),
		TLS:              p.string("karst.cluster.tls"),
		TLSCert:          p.string("karst.cluster.tls.cert"),
		TLSKey:           p.string("karst.cluster.tls.key"),
		TLSCRL:           p.string("karst.cluster.tls.crl"),
		TLSCA:            p.string("karst.cluster.tls.ca"),
		Bootstrap:        p.bool("karst.bootstrap"),
		BootstrapExpect:  p.int32("karst.bootstrap.expect"),
		Join:             p.list("karst.join"),
	}
	t.Enabled = t.Bootstrap || t.BootstrapExpect > 0 || len(t.Join) > 0 || t.ClusterAddr != "" || t.GossipAddr != ""
	host := ""
	if len(listeners) > 0 {
		host = listeners[0].Host
	}
	t.ClusterAddr = cmp.Or(t.ClusterAddr, joinHostPort(host, DefaultClusterPort))
	t.GossipAddr = cmp.Or(t.GossipAddr, joinHostPort(host, DefaultGossipPort))
	if t.Bootstrap && t.BootstrapExpect > 1 {
		p.conflict("karst.bootstrap and karst.bootstrap.expect cannot both be set; use karst.bootstrap to form a "+
			"cluster from this broker alone, or karst.bootstrap.expect to form it from several brokers",
			"karst.bootstrap", "karst.bootstrap.expect")
	}
	switch {
	case t.TLS == "" && t.TLSCert != "":
		t.TLS = ClusterTLSRequire
	case t.TLS != "" && t.TLS != ClusterTLSOff && t.TLSCert == "":
		p.conflict("karst.cluster.tls="+t.TLS+" requires karst.cluster.tls.cert; generate the files with kctl "+
			"cluster certs", "karst.cluster.tls")
	}
	if (t.TLSCert == "") != (t.TLSKey == "") || (t.TLSCert == "") != (t.TLSCA == "") {
		p.conflict("karst.cluster.tls.cert, karst.cluster.tls.key and karst.cluster.tls.ca must be set together",
			"karst.cluster.tls.cert", "karst.cluster.tls.key", "karst.cluster.tls.ca")
	}
	return t
}

// DataAndLogDirs returns the data directory and the log directories that static settings name. It
// works even if other settings are invalid.
func DataAndLogDirs(static map[string]string) (data string, logs []string) {
	p := &brokerParser{layers: &Layers{Static: static}, scope: ScopeBroker}
	b := Broker{Data: p.string("karst.data")}
	p.directories(&b)
	return b.Data, b.LogDirs
}

// directories finds the log directories: log.dirs, else log.dir, else log/ in the data directory.
// If only log.dirs is set, the data directory is .karst in the first log directory, so that Kafka's
// server.properties works unchanged.
func (p *brokerParser) directories(b *Broker) {
	name := "log.dirs"
	if !p.isSet(name) {
		name = "log.dir"
	}
	b.LogDirs = p.list(name)
	if p.isSet(name) && len(b.LogDirs) == 0 {
		p.fail(&ValueError{Name: name, Reason: "Expected at least one directory"})
		return
	}
	for i, d := range b.LogDirs {
		if slices.Contains(b.LogDirs[:i], d) {
			p.conflict(name+": "+d+" is listed more than once", name)
		}
	}
	switch {
	case len(b.LogDirs) == 0:
		b.LogDirs = []string{strings.TrimRight(b.Data, "/") + "/log"}
	case !p.isSet("karst.data"):
		b.Data = strings.TrimRight(b.LogDirs[0], "/") + "/.karst"
	}
}
