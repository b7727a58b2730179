package settings

import (
	"cmp"
	"net"
	"slices"
	"strings"
)

// retiredNames are accepted in files although current Kafka lacks them: settings for ZooKeeper, other distributions and the
// JVM. A name that ends in '.' stands for all that begin with it.
var retiredNames = []struct{ name, reason string }{
	{"zookeeper.", "there is no ZooKeeper"},
	{"kafka.zookeeper.", "there is no ZooKeeper"},
	{"control.plane.listener.name", "there is no ZooKeeper"},
	{"broker.id.generation.enable", "ids are allotted by the cluster"},
	{"reserved.broker.max.id", "ids are allotted by the cluster"},
	{"confluent.", "an option of Confluent's distribution"},
	{"log4j.", "Java only"},
	{"log4j2.", "Java only"},
	{"auto.include.jmx.reporter", "read /metrics instead"},
	{"inter.broker.protocol.version", "every version is spoken"},
	{"log.message.format.version", "records are kept in the format of Kafka 4"},
	{"log.message.downconversion.enable", "old clients are always served"},
	{"log.message.timestamp.difference.max.ms", "removed in Kafka 4.0; use log.message.timestamp.before.max.ms and .after.max.ms"},
	{"offsets.commit.required.acks", "removed in Kafka 4.0; commits are acknowledged by all in-sync replicas"},
	{"leader.imbalance.per.broker.percentage", "removed in Kafka 4.0"},
	{"password.encoder.", "passwords are not kept in ZooKeeper"},
	{"delegation.token.master.key", "write delegation.token.secret.key"},
	{"quota.producer.default", "removed in Kafka 3.0; quotas are set at run time"},
	{"quota.consumer.default", "removed in Kafka 3.0; quotas are set at run time"},
	{"advertised.host.name", "removed in Kafka 3.0; use advertised.listeners"},
	{"advertised.port", "removed in Kafka 3.0; use advertised.listeners"},
	{"host.name", "removed in Kafka 3.0; use listeners"},
	{"port", "removed in Kafka 3.0; use listeners"},
	{"zk.", "there is no ZooKeeper"},
	{"config.providers.", "not a setting of Kafka's providers for files, directories and variables in config.providers"},
	{"controlled.shutdown.max.retries", "chosen by the broker"},
	{"controlled.shutdown.retry.backoff.ms", "chosen by the broker"},
	{"controller.message.queue.size", "chosen by the broker"},
	{"kafka.ganglia.", "read /metrics instead"},
	{"kafka.timeline.", "read /metrics instead"},
	{"kafka.csv.", "read /metrics instead"},
	{"external.kafka.metrics.", "read /metrics instead"},
	{"log.cleanup.interval.mins", "removed from Kafka; use log.retention.check.interval.ms"},
	{"replica.lag.max.messages", "removed from Kafka; use replica.lag.time.max.ms"},
	{"log.cleaner.hash.algorithm", "chosen by the broker"},
	{"replica.fetch.backoff.max.ms", "chosen by the broker"},
	{"rlmm.config.", "tiering keeps its metadata with that of the cluster"},
	{pluginPrefix, "tiering needs no plug-in, and karst.store says where the objects go"},
	{"ssl.engine.factory.", "no plug-ins"},
}

// retiredReason says why a setting that Kafka's brokers once had is accepted without effect.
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
	told := slices.DeleteFunc([]string{"advertised.host.name", "advertised.port"}, unset)
	if l.has("advertised.listeners") {
		told = nil
	}
	if l.has("listeners") || len(l.listeners("advertised.listeners")) > 1 {
		bind = nil
	}
	old := slices.Concat(bind, told)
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
	if len(told) > 0 {
		lines = append(lines,
			"advertised.listeners=PLAINTEXT://"+net.JoinHostPort(cmp.Or(l.value("advertised.host.name"), host), cmp.Or(l.value("advertised.port"), port)))
	}
	if l.image == "" && !l.o.AsKafka {
		// Outside of an image, KAFKA_PORT is usually meant for an application's client.
		if len(old) > 1 || l.raw["port"].source != "KAFKA_PORT" {
			l.refuseAtFirstStart("removed in Kafka 3.0 and not used; write "+strings.Join(lines, " and "), old...)
		}
		return
	}
	for _, line := range lines {
		name, value, _ := strings.Cut(line, "=")
		l.derive(name, value, "from "+strings.Join(old, ", "))
	}
	l.markUsed(old...)
}
