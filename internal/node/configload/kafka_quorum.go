package configload

import (
	"cmp"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

const (
	votersOption           = "controller.quorum.voters"
	bootstrapServersOption = "controller.quorum.bootstrap.servers"
	controllerNamesOption  = "controller.listener.names"
	protocolMapOption      = "listener.security.protocol.map"
)

// voter is one entry of Kafka's controller quorum.
type voter struct {
	id string // empty in controller.quorum.bootstrap.servers
	config.Listener
}

// kafkaQuorum is Kafka's controller quorum as one broker's settings describe it.
type kafkaQuorum struct {
	option   string // the option that lists the voters
	voters   []voter
	self     *voter           // nil: this broker is not a voter
	listener *config.Listener // the controller listener; nil: none
}

// clusterGiven reports whether Karst's own settings specify how the cluster forms. They take
// precedence over Kafka's.
func (l *loader) clusterGiven() bool {
	return l.has("karst.join") || l.isTrue("karst.bootstrap") || l.number("karst.bootstrap.expect") > 0
}

// translateQuorum turns Kafka's controller quorum into Karst's settings: the voters are the join list and give the expected
// number of brokers, and gossip takes the place of the controller listener.
func (l *loader) translateQuorum() {
	if l.has(controllerNamesOption) {
		l.markUsed(controllerNamesOption)
	}
	if l.clusterGiven() {
		return
	}
	q, ok := l.readQuorum()
	if !ok {
		return
	}
	record, _, _ := bootstrap.LoadMembership(l.host.files, l.dataDir()) // startup reports a corrupt record
	soleVoter := len(q.voters) == 1 && q.self != nil
	l.markUsed(q.option, "process.roles")
	switch {
	case record.FromVoters:
	case soleVoter && (l.existing || !l.othersCanJoin(q)):
		return
	case l.o.Embedded:
		l.rejectIfNewBroker("not used by an embedded broker, which runs standalone unless karst.join or "+
			"karst.bootstrap is set",
			q.option)
		return
	case l.existing:
		l.rejectIfNewBroker("the data directory belongs to a cluster that was formed without this setting, and "+
			"clusters cannot be merged. To form a single cluster, choose the broker whose data you want to keep, "+
			"and set karst.bootstrap=true on it. Then start the other brokers with empty data directories and "+
			"karst.join=THAT-HOST:7946", q.option)
		return
	case !soleVoter && l.holdsKafkaData():
		l.rejectWith("Kafka's log directories cannot be imported on several brokers at once; "+ImportAdvice, q.option)
	}
	l.checkQuorum(q)
	l.deriveCluster(q)
}

func (l *loader) checkQuorum(q kafkaQuorum) {
	if protocol := l.controllerProtocol(); protocol != "PLAINTEXT" && !l.has("karst.cluster.tls.cert") && !l.has("karst.cluster.tls") {
		l.rejectWith("the controller listener is configured for "+protocol+", but traffic between brokers would be "+
			"unencrypted; set karst.cluster.tls.cert, karst.cluster.tls.key, karst.cluster.tls.ca and "+
			"karst.gossip.key.file (kctl cluster certs generates the files), or set karst.cluster.tls=off",
			controllerNamesOption)
	}
	for _, own := range l.listeners("listeners") {
		if own.Name != l.controllerName() && slices.ContainsFunc(q.voters, func(v voter) bool { return v.Addr() == own.Addr() }) {
			l.rejectWith(own.String()+" is a client listener, but "+q.option+" assigns the same address to a "+
				"controller; change one of the two ports", "listeners")
		}
	}
	if q.self == nil && !l.existing {
		text := "this broker is not one of the voters, so it will wait until it can join their cluster; Karst has no " +
			"dedicated controllers, so the voters must have process.roles=broker,controller"
		if len(q.voters) == 1 {
			text += "; if the voter is running as a standalone broker, configure it with " +
				"karst.gossip.addr=" + q.voters[0].Addr()
		}
		l.warn(text, q.option)
	}
}

// readQuorum reads Kafka's controller quorum from the settings. It returns false if no usable
// quorum is configured.
func (l *loader) readQuorum() (kafkaQuorum, bool) {
	q := kafkaQuorum{option: votersOption}
	if !l.has(q.option) {
		q.option = bootstrapServersOption
	}
	for _, entry := range config.SplitList(l.value(q.option)) {
		v, ok := parseVoter(entry)
		if !ok {
			l.rejectIfNewBroker(fmt.Sprintf("%q is not of the form ID@HOST:PORT or HOST:PORT%s",
				entry, l.raw[q.option].syntaxHint()), q.option)
			return q, false
		}
		if slices.ContainsFunc(q.voters, func(o voter) bool { return o.Addr() == v.Addr() || o.id != "" && o.id == v.id }) {
			l.rejectIfNewBroker(entry+" has the same id or address as another voter", q.option)
			return q, false
		}
		q.voters = append(q.voters, v)
	}
	for _, listener := range l.listeners("listeners") {
		if listener.Name == l.controllerName() {
			q.listener = &listener
		}
	}
	q.self = l.findSelf(q)
	return q, len(q.voters) > 0
}

func parseVoter(entry string) (voter, bool) {
	id, addr, hasID := strings.Cut(entry, "@")
	if !hasID {
		id, addr = "", entry
	} else if _, err := strconv.ParseUint(id, 10, 31); err != nil {
		return voter{}, false
	}
	listener, err := config.ParseListener(addr)
	return voter{id, listener}, err == nil
}

// findSelf finds this broker among the voters by its id, else by its address.
func (l *loader) findSelf(q kafkaQuorum) *voter {
	id := cmp.Or(l.value("node.id"), l.value("broker.id"))
	if i := slices.IndexFunc(q.voters, func(v voter) bool { return v.id != "" && v.id == id }); i >= 0 {
		return &q.voters[i]
	}
	if l.value("process.roles") == "broker" {
		return nil
	}
	for _, v := range q.voters {
		if q.listener != nil && q.listener.Port != v.Port {
			continue
		}
		advertised := slices.ContainsFunc(l.listeners("advertised.listeners"), func(a config.Listener) bool {
			return a.Name == l.controllerName() && a.Host == v.Host
		})
		if advertised || isWildcard(v.Host) || l.host.isOwnName(v.Host) {
			return &v
		}
	}
	return nil
}

// othersCanJoin reports whether the only voter of a quorum opens its cluster ports, so that brokers
// with process.roles=broker can join. A voter that other machines cannot reach runs alone and opens
// no cluster port.
func (l *loader) othersCanJoin(q kafkaQuorum) bool {
	if l.has("karst.gossip.addr") {
		return true
	}
	return !l.o.Embedded && q.listener != nil && l.controllerProtocol() == "PLAINTEXT" &&
		!IsLoopback(q.self.Host) && l.host.isOwnName(q.self.Host) && !l.host.inUse(q.listener.Addr())
}

func (l *loader) holdsKafkaData() bool {
	_, logDirs := config.DataAndLogDirs(l.values())
	return l.isTrue("karst.import") || slices.ContainsFunc(logDirs, func(dir string) bool {
		return l.host.exists(filepath.Join(dir, metadata.QuorumTopic+"-0"))
	})
}

func (l *loader) controllerName() string {
	first, _, _ := strings.Cut(l.value(controllerNamesOption), ",")
	return strings.ToUpper(strings.TrimSpace(first))
}

func (l *loader) controllerProtocol() string {
	for _, entry := range config.SplitList(strings.ToUpper(l.value(protocolMapOption))) {
		if name, protocol, _ := strings.Cut(entry, ":"); strings.TrimSpace(name) == l.controllerName() {
			return strings.TrimSpace(protocol)
		}
	}
	if slices.Contains(config.SecurityProtocols(), l.controllerName()) {
		return l.controllerName()
	}
	return "PLAINTEXT"
}

func (l *loader) deriveCluster(q kafkaQuorum) {
	source := "from " + q.option
	l.fromVoters = true
	var join []string
	for _, v := range q.voters {
		join = append(join, v.Addr())
	}
	if q.self == nil || len(join) > 1 {
		l.derive("karst.join", strings.Join(join, ","), source)
	}
	// Without voter ids, a controller may fail to recognize its own address. It may still take part
	// in forming the cluster: all candidates meet at the same addresses, and surplus ones join
	// later.
	if q.self != nil || len(join) > 1 && q.voters[0].id == "" && q.listener != nil {
		l.derive("karst.bootstrap.expect", strconv.Itoa(len(join)), source)
	}
	gossip := l.gossipListener(q)
	l.derive("karst.gossip.addr", gossip.Addr(), source)
	if l.has("karst.cluster.addr") {
		return
	}
	l.derive("karst.cluster.addr", net.JoinHostPort(gossip.Host, l.preferredClusterPort(q, gossip)), source)
	if q.self != nil && isWildcard(gossip.Host) {
		if _, ok := l.host.ownAddr(q.self.Host); ok {
			l.derive("karst.cluster.advertise", net.JoinHostPort(q.self.Host, "0"), source)
		}
	}
}

func (l *loader) gossipListener(q kafkaQuorum) config.Listener {
	if q.listener != nil {
		return *q.listener
	}
	gossip := config.Listener{Port: config.DefaultGossipPort}
	if IsLoopback(q.voters[0].Host) {
		gossip.Host = "127.0.0.1"
	}
	if q.self != nil {
		gossip.Port = q.self.Port
	} else if gossip.Host != "" || l.host.inUse(gossip.Addr()) {
		gossip.Port = 0 // no join list names this broker
	}
	return gossip
}

// preferredClusterPort returns the default cluster port. It returns 0 if a listener of this broker
// uses that port, or if another broker on this machine may use it.
func (l *loader) preferredClusterPort(q kafkaQuorum, gossip config.Listener) string {
	own := slices.Concat(l.listeners("listeners"), []config.Listener{gossip})
	if !l.has("listeners") {
		own = append(own, l.listeners("advertised.listeners")...)
	}
	needed := slices.ContainsFunc(own, func(o config.Listener) bool { return o.Port == config.DefaultClusterPort })
	shared := slices.ContainsFunc(q.voters, func(v voter) bool {
		return IsLoopback(v.Host) || q.self != nil && v.Host == q.self.Host && v.Port != q.self.Port
	})
	if needed || shared {
		return "0"
	}
	return strconv.Itoa(config.DefaultClusterPort)
}

// checkZooKeeper rejects the settings of one broker of a ZooKeeper-based cluster. They do not name
// the other brokers, so each would become a single-broker cluster.
func (l *loader) checkZooKeeper() {
	const option = "zookeeper.connect"
	if !l.has(option) || l.clusterGiven() || l.has(votersOption) || l.has(bootstrapServersOption) {
		return
	}
	const advice = "To run several brokers, configure each with the number of brokers and their addresses, for " +
		"example karst.bootstrap.expect=3 and karst.join=HOST1:7946,HOST2:7946,HOST3:7946 (environment variables " +
		"KARST_BOOTSTRAP_EXPECT and KARST_JOIN). To run a single broker, remove " + option
	for _, name := range []string{
		"default.replication.factor", "offsets.topic.replication.factor", "transaction.state.log.replication.factor", "min.insync.replicas", "broker.id",
	} {
		// Cluster managers number even a single broker from 101 or 1001.
		if n := l.number(name); n > 1 && n < 100 && !l.isTrue("karst.import") && !l.existing {
			l.rejectIfNewBroker(fmt.Sprintf("Karst does not use ZooKeeper, so this broker would form a separate "+
				"single-broker cluster, although %s=%d indicates a multi-broker cluster. %s", name, n, advice), option)
			return
		}
	}
	l.warn("Karst does not use ZooKeeper, so this setting does not connect the broker to other brokers. "+advice, option)
}

// ImportAdvice is appended to the errors that reject an import on several brokers.
const ImportAdvice = "choose one broker that has a replica of every partition, and start it with " +
	"karst.import=true and karst.bootstrap=true. Then start the other brokers with empty directories and " +
	"karst.join=THAT-HOST:7946"
