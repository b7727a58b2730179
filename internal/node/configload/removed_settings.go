package configload

import (
	"cmp"
	"net"
	"slices"
	"strings"
)

// retiredNames are accepted in files although current Kafka does not have them: settings for
// ZooKeeper, other distributions and the JVM. A name that ends in '.' matches every name with that
// prefix.
var retiredNames = []struct{ name, reason string }{
	{"zookeeper.", "Karst does not use ZooKeeper"},
	{"kafka.zookeeper.", "Karst does not use ZooKeeper"},
	{"control.plane.listener.name", "Karst does not use ZooKeeper"},
	{"broker.id.generation.enable", "broker ids are assigned by the cluster"},
	{"reserved.broker.max.id", "broker ids are assigned by the cluster"},
	{"karst.journal.min.partitions", "managed automatically by the broker"},
	{"confluent.", "specific to Confluent Platform"},
	{"log4j.", "Java only"},
	{"log4j2.", "Java only"},
	{"auto.include.jmx.reporter", "use the /metrics endpoint instead"},
	{"inter.broker.protocol.version", "all protocol versions are supported"},
	{"log.message.format.version", "records are stored in the Kafka 4 format"},
	{"log.message.downconversion.enable", "down-conversion for old clients is always enabled"},
	{"log.message.timestamp.difference.max.ms", "removed in Kafka 4.0; use log.message.timestamp.before.max.ms and " +
		"log.message.timestamp.after.max.ms"},
	{"offsets.commit.required.acks", "removed in Kafka 4.0; commits are acknowledged by all in-sync replicas"},
	{"leader.imbalance.per.broker.percentage", "removed in Kafka 4.0"},
	{"password.encoder.", "passwords are not stored in ZooKeeper"},
	{"delegation.token.master.key", "use delegation.token.secret.key instead"},
	{"quota.producer.default", "removed in Kafka 3.0; quotas are configured dynamically"},
	{"quota.consumer.default", "removed in Kafka 3.0; quotas are configured dynamically"},
	{"advertised.host.name", "removed in Kafka 3.0; use advertised.listeners"},
	{"advertised.port", "removed in Kafka 3.0; use advertised.listeners"},
	{"host.name", "removed in Kafka 3.0; use listeners"},
	{"port", "removed in Kafka 3.0; use listeners"},
	{"zk.", "Karst does not use ZooKeeper"},
	{"config.providers.", "does not belong to a file, directory or environment provider listed in config.providers"},
	{"controlled.shutdown.max.retries", "managed automatically by the broker"},
	{"controlled.shutdown.retry.backoff.ms", "managed automatically by the broker"},
	{"controller.message.queue.size", "managed automatically by the broker"},
	{"kafka.ganglia.", "use the /metrics endpoint instead"},
	{"kafka.timeline.", "use the /metrics endpoint instead"},
	{"kafka.csv.", "use the /metrics endpoint instead"},
	{"external.kafka.metrics.", "use the /metrics endpoint instead"},
	{"log.cleanup.interval.mins", "removed from Kafka; use log.retention.check.interval.ms"},
	{"replica.lag.max.messages", "removed from Kafka; use replica.lag.time.max.ms"},
	{"log.cleaner.hash.algorithm", "managed automatically by the broker"},
	{"replica.fetch.backoff.max.ms", "managed automatically by the broker"},
	{"rlmm.config.", "tiered storage metadata is stored with the cluster metadata"},
	{pluginPrefix, "tiered storage needs no plug-in; karst.store specifies the object store"},
	{"ssl.engine.factory.", "plug-ins are not supported"},
}

// retiredReason returns why a setting that Kafka's brokers once had is accepted without effect.
func retiredReason(name string) (reason string, ok bool) {
	for _, r := range retiredNames {
		if name == r.name || strings.HasSuffix(r.name, ".") && strings.HasPrefix(name, r.name) {
			return r.reason, true
		}
	}
	return "", false
}

// translateHostAndPort handles port, host.name, advertised.port and advertised.host.name, which Kafka before 3.0 used where
// listeners or advertised.listeners was not set. The images and kafka-server-start follow them. `kctl serve` asks for the
// new lines instead: following them would move an existing broker from loopback to the network.
func (l *loader) translateHostAndPort() {
	unset := func(name string) bool { return !l.has(name) }
	bind := slices.DeleteFunc([]string{"port", "host.name"}, unset)
	advertised := slices.DeleteFunc([]string{"advertised.host.name", "advertised.port"}, unset)
	if l.has("advertised.listeners") {
		advertised = nil
	}
	if l.has("listeners") || len(l.listeners("advertised.listeners")) > 1 {
		bind = nil
	}
	old := slices.Concat(bind, advertised)
	if len(old) == 0 {
		return
	}
	host, port := l.value("host.name"), cmp.Or(l.value("port"), "9092")
	var lines []string
	if !l.has("listeners") {
		lines = append(lines, "listeners=PLAINTEXT://"+net.JoinHostPort(host, port))
	} else if given := l.listeners("listeners"); len(given) > 0 {
		_, port, _ = net.SplitHostPort(given[0].Addr())
	}
	if len(advertised) > 0 {
		lines = append(lines,
			"advertised.listeners=PLAINTEXT://"+net.JoinHostPort(cmp.Or(l.value("advertised.host.name"), host), cmp.Or(l.value("advertised.port"), port)))
	}
	if l.image == "" && !l.o.KafkaCompat {
		// Outside of an image, KAFKA_PORT is usually meant for an application's client.
		if len(old) > 1 || l.raw["port"].source != "KAFKA_PORT" {
			l.rejectIfNewBroker("removed in Kafka 3.0; instead, set "+strings.Join(lines, " and "), old...)
		}
		return
	}
	for _, line := range lines {
		name, value, _ := strings.Cut(line, "=")
		l.derive(name, value, "from "+strings.Join(old, ", "))
	}
	l.markUsed(old...)
}
